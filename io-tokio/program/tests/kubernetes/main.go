// A test of Kubernetes on Quorate: a real control plane with hollow nodes deploys, rolls and
// deletes pods while the leader is killed and a member is replaced. No watcher may miss a change.
//
// Usage: kubernetes-test [SERVER]... runs it on each server, one after the other, and prints their
// figures side by side. Real etcd is a server, too. SERVER,OTHER replaces the members by those of the
// other server while Kubernetes works, and back. Default: target/release/quorate, then
// target/debug/quorate. The programs of the control plane must be in this program's folder.
//
// kubernetes-test --backup SERVER tests the continuous backup instead.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/klog/v2"
)

var errInterrupted = errors.New("interrupted")

var begun = time.Now()

func progress(format string, arguments ...any) {
	seconds := int(time.Since(begun).Seconds())
	fmt.Printf("[%dm%02ds] %s\n", seconds/60, seconds%60, fmt.Sprintf(format, arguments...))
}

func defaultServer() string {
	const release, debug = "target/release/quorate", "target/debug/quorate"
	if _, err := os.Stat(release); err == nil {
		return release
	}
	return debug
}

func test(servers []string) error {
	ctx, cancel := context.WithCancelCause(context.Background())
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	go func() {
		<-signals
		cancel(errInterrupted)
	}()
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if len(servers) == 2 && servers[0] == "--backup" {
		_, err := runOn(ctx, servers[1], filepath.Dir(self), true)
		return err
	}
	var runs []*figures
	for _, server := range servers {
		found, err := runOn(ctx, server, filepath.Dir(self), false)
		if err != nil {
			return err
		}
		runs = append(runs, found)
	}
	printFigures(runs)
	return nil
}

func main() {
	// Requests that fail while a member is down are repeated; the last error is in the message.
	klog.SetLogger(logr.Discard())
	servers := os.Args[1:]
	if len(servers) == 0 {
		servers = []string{defaultServer()}
	}
	if err := test(servers); err != nil {
		fmt.Fprintln(os.Stderr, "\nFAILED:", err)
		os.Exit(1)
	}
}
