// A scenario is the first process of its own namespaces. When it ends, the kernel ends its other
// processes, and removes its network and mounts.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	scenarioVariable = "APPLICATIONS_SCENARIO"
	scenarioTimeout  = 6 * time.Minute
)

func startSandbox(ctx context.Context, s scenario) outcome {
	ctx, cancel := context.WithTimeout(ctx, *longRunTime+scenarioTimeout)
	defer cancel()
	command := exec.CommandContext(ctx, "/proc/self/exe", os.Args[1:]...)
	// Other variables could configure members, or send clients to a proxy.
	command.Env = []string{scenarioVariable + "=" + s.name(), "PATH=" + os.Getenv("PATH")}
	command.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWIPC,
		Unshareflags: syscall.CLONE_NEWNS,
	}
	command.Cancel = func() error { return command.Process.Signal(syscall.SIGTERM) }
	var stderr strings.Builder
	command.Stderr = &stderr
	if s.isLongRun() {
		// It reports its progress there.
		command.Stderr = os.Stderr
		raisePriority()
	}
	var result outcome
	output, err := command.Output()
	// An interrupted long run still reports what it has measured.
	if err == nil || errors.Is(err, context.Canceled) && len(output) > 0 {
		err = json.Unmarshal(output, &result)
	}
	if err != nil {
		result.fail("could not run: %v: %s", err, strings.TrimSpace(stderr.String()))
	}
	return result
}

// Lets the processes that this goroutine starts run before others. Otherwise a machine that gets
// busier would look like growing latency. A priority belongs to a thread, and children inherit it.
func raisePriority() {
	runtime.LockOSThread()
	if err := syscall.Setpriority(syscall.PRIO_PROCESS, 0, -15); err != nil {
		log.Printf("other programs may disturb the latencies: raising the priority: %v", err)
	}
}

func runInSandbox() error {
	all := slices.Concat(scenarios(), longRunScenarios(),
		allStories(goOnQuorate, goOnEtcd, keepingClients))
	name := os.Getenv(scenarioVariable)
	index := slices.IndexFunc(all, func(s scenario) bool { return s.name() == name })
	if os.Getpid() != 1 || index < 0 {
		return errors.New(scenarioVariable + " is only for this program's own use")
	}
	if err := prepareSandbox(); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(),
		os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer stop()
	// Not even SIGKILL ends a process that waits for a frozen file system.
	defer thawDisks()
	run := runTrial
	if all[index].isLatency() {
		run = measureLatency
	} else if all[index].isStory() {
		run = runStory
	} else if all[index].isLongRun() {
		run = runLong
	}
	result, err := run(ctx, all[index])
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}

func prepareSandbox() error {
	if err := errors.Join(os.RemoveAll(logPath("")), os.MkdirAll(logPath(""), 0o755)); err != nil {
		return err
	}
	// A bridge without an address of its own changes it when a machine is added.
	return shell(`
		mount -t proc proc /proc
		mount -t tmpfs tmpfs /run
		mount -t tmpfs tmpfs /dev/shm
		ip link set lo up
		ip link add name switch address 02:00:00:00:00:01 up type bridge
		ip address add %s.100/24 dev switch`, subnet)
}

func logPath(file string) string {
	return filepath.Join(*logsPath, os.Getenv(scenarioVariable), file)
}

func shell(format string, arguments ...any) error {
	script := fmt.Sprintf(format, arguments...)
	if output, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", script, err, output)
	}
	return nil
}

// Starts a program, whose output goes to NAME.log unless the caller reads it.
func spawn(name string, command *exec.Cmd) error {
	file, err := os.OpenFile(logPath(name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	command.Stderr = file
	if command.Stdout == nil {
		command.Stdout = file
	}
	return command.Start()
}

func sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err()
}

// Repeats an attempt until it succeeds. The limit only ends hangs.
func waitFor(ctx context.Context, what string, attempt func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, callTimeout)
		err := attempt(attemptCtx)
		cancel()
		if err == nil {
			return nil
		}
		if sleep(ctx, 250*time.Millisecond) != nil {
			return fmt.Errorf("waiting for %s: %w", what, err)
		}
	}
}
