// The long run: one cluster works under load for any time, and nothing may be lost or keep growing.
// docs/internals/long-run.md describes it.
//
// The run is a sequence of rounds (rounds.go), some of which have a fault (long_run_faults.go).

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"sync"
	"time"
)

type longRun struct {
	*trial
	// These two members live for the whole run, so that a leak in either role has time to show.
	// The third member gets the faults.
	steadyLeader, steadyFollower *machine

	monitor   *monitor
	counts    *counts
	compactor compactor
	processes map[*machine]*process

	// Ends when the time of the run is over. All background work ends with it.
	sampling   context.Context
	background sync.WaitGroup
	abort      context.CancelCauseFunc
}

func longRunScenarios() []scenario { return []scenario{{suite: longRunSuite}} }

// The timers and limits are short, so that an hour has the periodic work of a month.
func longRunFlags(m *machine) []string {
	return []string{
		"--certificate-lifetime=1m",
		"--backup-url=" + backupURL, "--backup-retention=1m",
		"--snapshot-count=1000", "--snapshot-catchup-entries=500",
		"--corrupt-check-time=2m",
		// Without a limit, the caches follow the size of the data in steps of about 9 MiB, and two such
		// steps look like a leak. With this limit, the load keeps the caches at their largest size.
		"--memory-limit-bytes=536870912",
		// No other log gets enough lines to rotate at the smallest size.
		"--audit-log=" + m.disk() + "/audit.log", "--audit-write-prefix=*", "--audit-read-prefix=*",
		`--log-rotation-config-json={"maxsize": 1, "maxbackups": 1}`,
	}
}

func runLong(parent context.Context, s scenario) (result outcome, err error) {
	ctx, abort := context.WithCancelCause(parent)
	defer abort(nil)
	log.Printf("three members start, and write their logs to %s", logPath(""))
	if err := os.Mkdir(backupFolder, 0o700); err != nil {
		return result, err
	}
	c, err := startCluster(ctx, s)
	if err != nil {
		return result, err
	}
	r := &longRun{
		trial:        &trial{cluster: c, victim: c.voters[2]},
		steadyLeader: c.voters[0], steadyFollower: c.voters[1],
		monitor: newMonitor(), counts: newCounts(), processes: map[*machine]*process{},
		abort: abort,
	}
	err = r.run(ctx)
	// The cause explains why a call was cancelled.
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	if parent.Err() != nil {
		err = errors.New("the run is interrupted")
	}
	if err != nil {
		result.fail("%v", err)
	}
	r.report(&result)
	return result, nil
}

func (r *longRun) run(ctx context.Context) error {
	if err := r.runUnderLoad(ctx); err != nil {
		return err
	}
	log.Print("the two old processes are killed, and start from their data")
	for _, m := range []*machine{r.steadyFollower, r.steadyLeader} {
		if err := r.kill(ctx, m); err != nil {
			return err
		}
	}
	if err := r.runRound(ctx, nil); err != nil {
		return err
	}
	log.Print("the backup is verified and restored")
	return r.checkBackup(ctx)
}

func (r *longRun) runUnderLoad(ctx context.Context) (err error) {
	sampling, stop := context.WithCancel(ctx)
	defer r.background.Wait()
	defer stop()
	r.sampling = sampling
	for _, m := range r.voters {
		r.supervise(m)
	}
	if r.standby, err = r.createMachine(); err != nil {
		return err
	}
	log.Print("the Kubernetes API server starts")
	// It would compact revisions that the checks still need.
	if err := r.startKubernetes(ctx, "--etcd-compaction-interval=0"); err != nil {
		return err
	}
	if err := errors.Join(r.startGo(ctx), r.startChurn(sampling)); err != nil {
		return err
	}
	r.repeat(sampling, sampleInterval, r.monitor.sampleBackup)
	r.repeat(sampling, sampleInterval, r.observeRotations)
	began := time.Now()
	for round := 0; time.Since(began) < *longRunTime; round++ {
		log.Printf("%v of %v", time.Since(began).Round(time.Second), *longRunTime)
		if err := r.runRound(ctx, r.faultOfRound(round)); err != nil {
			return err
		}
	}
	return nil
}

// Repeats an action in the background. Its error ends the run.
func (r *longRun) repeat(
	ctx context.Context, interval time.Duration, action func(context.Context) error,
) {
	r.background.Go(func() {
		if err := every(ctx, interval, action); err != nil {
			r.abort(err)
		}
	})
}

// Also a run that has failed gets its tables and its chart.
func (r *longRun) report(result *outcome) {
	chartPath := logPath("growth.svg")
	if err := errors.Join(r.countLogLines(), drawChart(chartPath, r.monitor.series)); err != nil {
		result.fail("%v", err)
	}
	counts, missing := r.counts.check(time.Since(r.monitor.began))
	growth, growing := checkGrowth(allMetrics, r.monitor.series)
	// A run that ends early lacks events and samples, which would only hide its first error.
	if len(result.Failures) == 0 {
		result.Failures = append(growing, missing...)
	}
	result.Note = fmt.Sprintf("%s\n\n%s\n\nThe chart is %s", counts, growth, chartPath)
}
