// One run of a story: workloads, a compaction, a fault that ends, and checks.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// The fault begins this long after the leases. A lock outlives a fault of 3 s only if it was
	// renewed shortly before, and jetcd's second renewal comes after 2.2 to 2.6 s. If the time
	// counted from the last lock, a faster server would get its fault before that renewal.
	leaseAgeAtFault = 3 * time.Second
	// The load goes on for this long after the fault, so a lock without renewals expires.
	aftermath = lockTTL + 3*time.Second
	// After that, the last calls get this time, and so does the event of each watch.
	patience = 10 * time.Second
	// The victim must not complete a write in this last part of the fault.
	probeTime = 300 * time.Millisecond
)

// A story is a trial with other clients and other checks.
type story struct {
	*trial
	// The history before this revision is gone.
	compacted   int64
	leasesBegan time.Time
	// These are closed when the fault has begun, and when no more calls may begin.
	faultBegun, stopped chan struct{}
}

func runStory(ctx context.Context, chosen scenario) (result outcome, err error) {
	c, err := startCluster(ctx, chosen)
	if err != nil {
		return result, err
	}
	// Clients that prefer an endpoint take the first one.
	s := &story{
		trial:      &trial{cluster: c, victim: c.voters[0]},
		faultBegun: make(chan struct{}), stopped: make(chan struct{}),
	}
	if err := s.assignRole(ctx, s.victim); err != nil {
		return result, err
	}
	// A client program that ends by itself cancels the story.
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	result, err = s.run(ctx, abort)
	if cause := context.Cause(ctx); cause != nil {
		return result, cause
	}
	return result, err
}

func (s *story) run(ctx context.Context, abort func(error)) (result outcome, err error) {
	workloads, err := s.prepareWorkloads(ctx, abort)
	if err != nil {
		return result, err
	}
	if err := s.compact(ctx); err != nil {
		return result, err
	}
	hadEffect, err := s.injectUnderLoad(ctx, workloads)
	if err != nil {
		return result, err
	}
	if !hadEffect {
		result.Note = "the victim has written during the fault"
		if !s.mayHaveNoEffect() {
			return result, errors.New(result.Note)
		}
	}
	if result.Findings, err = findProblems(ctx, workloads); err != nil {
		return result, err
	}
	// The table does not show the findings of a reference.
	text, _ := json.MarshalIndent(result.Findings, "", " ")
	return result, os.WriteFile(logPath("findings.json"), text, 0o644)
}

// A member need not notice a short fault of its disk, and etcd works until its disk is full.
func (s scenario) mayHaveNoEffect() bool {
	return (s.fault == lowDisk || s.fault == hungDisk) && s.duration < 3*time.Second ||
		s.fault == lowDisk && s.suite == goOnEtcd
}

func (s *story) prepareWorkloads(ctx context.Context, abort func(error)) ([]workload, error) {
	// The clients live as long as their context, so that must have no deadline.
	timer := time.AfterFunc(2*time.Minute, func() { abort(errors.New("the clients do not start")) })
	defer timer.Stop()
	libraries, err := s.startLibraries(abort)
	if err != nil {
		return nil, err
	}
	var workloads []workload
	for _, l := range libraries {
		workloads = append(workloads, s.newWorkloads(l)...)
	}
	// All leases begin together, after the slow start of the clients.
	if err := forAllWorkloads(ctx, workloads, workload.connect); err != nil {
		return nil, err
	}
	s.leasesBegan = time.Now()
	return workloads, forAllWorkloads(ctx, workloads, workload.prepare)
}

func forAllWorkloads(
	ctx context.Context, workloads []workload, step func(workload, context.Context) error,
) error {
	var running errgroup.Group
	for _, w := range workloads {
		running.Go(func() error {
			if err := step(w, ctx); err != nil {
				return fmt.Errorf("%s: %w", w.name(), err)
			}
			return nil
		})
	}
	return running.Wait()
}

// Compacts beyond the revision at which the idle watches would resume.
func (s *story) compact(ctx context.Context) error {
	for range 3 {
		response, err := s.victim.admin.Put(ctx, "other", "")
		if err != nil {
			return err
		}
		s.compacted = response.Header.Revision
	}
	_, err := s.victim.admin.Compact(ctx, s.compacted)
	return err
}

func (s *story) injectUnderLoad(ctx context.Context, workloads []workload) (bool, error) {
	callCtx, cancelCalls := context.WithCancel(ctx)
	defer cancelCalls()
	var running sync.WaitGroup
	for _, w := range workloads {
		running.Go(func() { w.run(callCtx) })
	}
	untilFault := max(warmUp, leaseAgeAtFault-time.Since(s.leasesBegan))
	// A busy machine may have caused an election.
	if err := errors.Join(sleep(ctx, untilFault), s.assignRole(ctx, s.victim)); err != nil {
		return false, err
	}
	hadEffect, err := s.inject(ctx)
	if err := errors.Join(err, sleep(ctx, aftermath)); err != nil {
		return false, err
	}
	close(s.stopped)
	time.AfterFunc(patience, cancelCalls)
	running.Wait()
	// This also shows that the probe can succeed.
	return hadEffect, waitFor(ctx, "the victim's recovery", func(ctx context.Context) error {
		_, err := s.victim.admin.Put(ctx, "probe", "")
		return err
	})
}

func (s *story) inject(ctx context.Context) (hadEffect bool, err error) {
	machines := []*machine{s.victim}
	if s.fault == allCut {
		machines = s.voters
	}
	if err := onEach(machines, shortFaults[s.fault].begin); err != nil {
		return false, err
	}
	close(s.faultBegun)
	end := time.Now().Add(s.duration)
	err = sleep(ctx, s.duration-probeTime)
	hadEffect = !s.victim.writesWithin(ctx, probeTime)
	return hadEffect, errors.Join(err, sleep(ctx, time.Until(end)),
		onEach(machines, shortFaults[s.fault].end))
}

// Waits between two calls, and returns whether the next one may begin.
func (s *story) pause(duration time.Duration) bool {
	select {
	case <-s.stopped:
		return false
	case <-time.After(duration):
		return true
	}
}

// The checks run at once, so that locks are not checked later because a watch is silent.
func findProblems(ctx context.Context, workloads []workload) ([]finding, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	findings := make([]finding, len(workloads))
	var checking errgroup.Group
	for i, w := range workloads {
		checking.Go(func() (err error) {
			findings[i], err = w.check(ctx)
			return err
		})
	}
	err := checking.Wait()
	return slices.DeleteFunc(findings, func(f finding) bool { return f.Problem == "" }), err
}
