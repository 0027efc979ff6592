// Measures what applications notice when a machine of a cluster fails, and checks that they lose
// nothing. It needs root. docs/performance.md has the method, and -help lists the flags.
//
// The program starts itself once for each scenario, in new namespaces (sandbox.go). That process
// starts members and clients, injects the fault (trial.go), and prints its rows of the table.
// With -sweep, the scenarios are stories of faults that end (sweep.go).
// With -long-run, there is one scenario, which looks for growth over time (long_run.go).
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"sync"
	"syscall"

	"golang.org/x/sync/semaphore"
)

var (
	quoratePath = flag.String("quorate", "target/release/quorate", "Quorate's program")
	etcdPath    = flag.String("etcd", "target/reference-etcd/etcd", "etcd's program")
	pythonPath  = flag.String("python", "target/accept-venv/bin/python", "Python with aetcd")
	kubePath    = flag.String("kube-apiserver", "target/kube-apiserver/bin/kube-apiserver",
		"Kubernetes' API server")
	nodePath  = flag.String("node", "target/accept-node", "folder where npm has installed etcd3")
	javaPath  = flag.String("java", "target/applications/java", "folder that java/build has filled")
	isSweep   = flag.Bool("sweep", false, "look for harm from short faults, and measure nothing")
	isWhole   = flag.Bool("all", false, "with -sweep: select from all stories, not from the sample")
	logsPath  = flag.String("logs", "target/applications/logs", "folder for logs and histories")
	selection = flag.String("run", "", "regular expression that selects scenarios by name")
	isListing = flag.Bool("list", false, "only name the scenarios")
	jobs      = flag.Int64("jobs", 4, "scenarios at once; costly ones count as two or four")

	longRunTime = flag.Duration("long-run", 0, "run one cluster for this time, such as 10m or 2h")
	olderPath   = flag.String("older", "", "with -long-run: the program that members begin with")
)

func main() {
	flag.Parse()
	log.SetFlags(log.Ltime)
	run := runSelected
	if os.Getenv(scenarioVariable) != "" {
		run = runInSandbox
	}
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func runSelected() error {
	pattern, err := regexp.Compile(*selection)
	if err != nil {
		return err
	}
	list, run, report := scenarios, startSandbox, printTable
	if *isSweep {
		list, run, report = sampleStories, runAndCompare, printFindings
	}
	if *isSweep && *isWhole {
		list = func() []scenario { return allStories(goOnQuorate) }
	}
	if *longRunTime > 0 {
		list, run, report = longRunScenarios, startSandbox, printNotes
	} else if *olderPath != "" || *longRunTime < 0 {
		return errors.New("-long-run needs a positive time, such as 10m")
	}
	selected := slices.DeleteFunc(list(), func(s scenario) bool {
		return !pattern.MatchString(s.name())
	})
	if len(selected) == 0 || flag.NArg() > 0 || *jobs < 1 {
		return errors.New("nothing to run: see -help and -list")
	}
	if *isListing {
		for _, s := range selected {
			fmt.Println(s.name())
		}
		return nil
	}
	outcomes := runAll(selected, run)
	report(selected, outcomes)
	var failures []error
	for i, o := range outcomes {
		for _, failure := range o.Failures {
			failures = append(failures, fmt.Errorf("FAILED %s: %s", selected[i].name(), failure))
		}
	}
	return errors.Join(failures...)
}

func runAll(selected []scenario, run func(context.Context, scenario) outcome) []outcome {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	outcomes := make([]outcome, len(selected))
	var running sync.WaitGroup
	slots := semaphore.NewWeighted(*jobs)
	for i, s := range selected {
		if err := slots.Acquire(ctx, slotsFor(s)); err != nil {
			outcomes[i].fail("interrupted")
			continue
		}
		running.Go(func() {
			defer slots.Release(slotsFor(s))
			outcomes[i] = run(ctx, s)
			log.Printf("%d/%d %s: %s", i+1, len(selected), s.name(), outcomes[i].summary())
		})
	}
	running.Wait()
	return outcomes
}

// Neighbours would disturb a measurement of microseconds. API servers and spares are costly.
func slotsFor(s scenario) int64 {
	switch {
	case s.isLatency():
		return *jobs
	case s.suite == othersOnQuorate || s.fault.hasSpares():
		return min(4, *jobs)
	case s.isStory():
		// Its clients need most of a processor. If they starve, they lose locks without any fault.
		return min(2, *jobs)
	default:
		return 1
	}
}
