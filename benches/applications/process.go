// Supervises the process of a member in the long run. One that ends by itself fails the run.

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"sync/atomic"
)

// A process has its own copy of what it needs, because its machine changes with each fault.
type process struct {
	machine, member, disk string
	command               *exec.Cmd
	stopSampling          context.CancelFunc
	isStopping            atomic.Bool
	ended                 chan struct{}
}

// Measures the machine's current process until it is stopped.
func (r *longRun) supervise(m *machine) {
	ctx, cancel := context.WithCancel(r.sampling)
	p := &process{
		machine: m.name, member: m.member(), disk: m.disk(), command: m.command,
		stopSampling: cancel, ended: make(chan struct{}),
	}
	r.processes[m] = p
	go func() {
		defer close(p.ended)
		if err := p.command.Wait(); !p.isStopping.Load() {
			r.abort(fmt.Errorf("%s has ended by itself (%v): see %s",
				p.member, err, logPath(p.machine+".log")))
		}
	}()
	r.repeat(ctx, sampleInterval, func(context.Context) error { return r.monitor.sampleProcess(p) })
}

func (p *process) stop(ctx context.Context, signal os.Signal) error {
	p.stopSampling()
	p.isStopping.Store(true)
	if err := p.command.Process.Signal(signal); err != nil {
		return err
	}
	return waitFor(ctx, "the end of "+p.member, func(ctx context.Context) error {
		select {
		case <-p.ended:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}
