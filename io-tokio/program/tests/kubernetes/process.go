package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// A supervisor starts programs and ends them. One that ends by itself fails the run.
type supervisor struct {
	folder string
	fail   context.CancelCauseFunc

	mutex   sync.Mutex
	started []*process
	isOver  bool
}

type process struct {
	name     string
	log      string
	command  *exec.Cmd
	isEnding atomic.Bool
	ended    chan struct{}
}

func (s *supervisor) start(name, program string, arguments ...string) (*process, error) {
	path := filepath.Join(s.folder, name+".log")
	log, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	command := exec.Command(program, arguments...)
	command.Stdout, command.Stderr = log, log
	// Ctrl-C on a terminal must reach this program only, which then ends the others. If this
	// program is killed, the system ends them.
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.isOver {
		return nil, fmt.Errorf("cannot start %s: the run is over", name)
	}
	if err := command.Start(); err != nil {
		return nil, fmt.Errorf("cannot start %s: %w", name, err)
	}
	started := &process{name: name, log: path, command: command, ended: make(chan struct{})}
	s.started = append(s.started, started)
	go s.watch(started)
	return started, nil
}

func (s *supervisor) watch(p *process) {
	err := p.command.Wait()
	if !p.isEnding.Load() {
		s.fail(fmt.Errorf("%s ended by itself (%v); the end of its log:\n%s", p.name, err, p.tail()))
	}
	close(p.ended)
}

func (s *supervisor) endAll() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.isOver = true
	for _, started := range s.started {
		started.kill()
	}
}

// tail returns the last lines of the log.
func (p *process) tail() string {
	const lines, columns = 15, 400
	log, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(string(log)), "\n")
	last := all[max(0, len(all)-lines):]
	for number, line := range last {
		last[number] = "  " + line[:min(len(line), columns)]
	}
	return strings.Join(last, "\n")
}

func (p *process) kill() {
	p.isEnding.Store(true)
	// The only error is that it has already ended.
	_ = p.command.Process.Kill()
	<-p.ended
}

// stop lets the process finish its work first.
func (p *process) stop() {
	const limit = 20 * time.Second
	p.isEnding.Store(true)
	_ = p.command.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.ended:
	case <-time.After(limit):
		p.kill()
	}
}

var nextPort atomic.Int32

// freePort returns a port below those of the acceptance tests and of outgoing connections, which
// could occupy the port of a member that is down.
func freePort() int {
	const first, count = 4_000, 8_000
	nextPort.CompareAndSwap(0, int32(os.Getpid()*20%count)+1)
	for {
		port := first + int(nextPort.Add(1))%count
		listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err == nil {
			listener.Close()
			return port
		}
	}
}

// until repeats an attempt until it succeeds. The error after the limit is that of the last one.
func until(
	ctx context.Context, limit time.Duration, what string, attempt func(context.Context) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		err := attempt(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: not within %s: %w", what, limit, err)
		case <-time.After(200 * time.Millisecond):
		}
	}
}
