// One run of a scenario: start, load, fault, and checks.

package main

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

const (
	warmUp = 2 * time.Second
	// The load goes on for this long after the fault, so a session without renewals ends.
	observation = 2 * sessionTTL
)

type trial struct {
	*cluster
	victim *machine
	// A machine without a member, which clients list because it will get one.
	standby *machine
	loads   []*load
	patroni *patroni
	timeline
}

func runTrial(ctx context.Context, s scenario) (outcome, error) {
	c, err := startCluster(ctx, s)
	if err != nil {
		return outcome{}, err
	}
	t := &trial{cluster: c}
	startClients := t.startGoClients
	if s.suite == othersOnQuorate {
		startClients = t.startOtherClients
	}
	if err := startClients(ctx); err != nil {
		return outcome{}, err
	}
	if err := t.underLoad(ctx, func() error { return t.injectAndObserve(ctx) }); err != nil {
		return outcome{}, err
	}
	if err := t.checkFaultHadEffect(ctx); err != nil {
		return outcome{}, err
	}
	return t.evaluate(ctx)
}

func (t *trial) endpoints() []string {
	if t.standby != nil {
		return append(t.voterEndpoints(), t.standby.endpoint())
	}
	switch t.route {
	case gateway, haproxy:
		return []string{gatewayEndpoint}
	case oneEndpoint:
		return []string{t.victim.endpoint()}
	default:
		return t.voterEndpoints()
	}
}

func (t *trial) startGoClients(ctx context.Context) (err error) {
	if t.victim, err = t.findLeader(ctx); err != nil {
		return err
	}
	if t.role == follower {
		t.victim = t.votersExcept(t.victim)[0]
	}
	return t.startGo(ctx)
}

// Patroni uses one member at a time, so that member is the victim.
func (t *trial) startOtherClients(ctx context.Context) (err error) {
	if t.patroni, err = t.startPatroni(ctx); err != nil {
		return err
	}
	if err := t.startKubernetes(ctx); err != nil {
		return err
	}
	if t.victim, err = t.findPatronisMember(ctx); err != nil {
		return err
	}
	if err := t.assignRole(ctx, t.victim); err != nil {
		return err
	}
	return t.startPython(ctx)
}

// Runs the loads while the action runs, and then waits for their last calls.
func (t *trial) underLoad(ctx context.Context, action func() error) error {
	var running sync.WaitGroup
	defer running.Wait()
	stop := make(chan struct{})
	defer close(stop)
	for _, l := range t.loads {
		running.Go(func() { l.run(ctx, stop) })
	}
	return action()
}

func (t *trial) injectAndObserve(ctx context.Context) error {
	// A busy machine may have caused an election.
	if err := errors.Join(sleep(ctx, warmUp), t.assignRole(ctx, t.victim)); err != nil {
		return err
	}
	if err := t.inject(ctx); err != nil {
		return err
	}
	err := sleep(ctx, observation)
	t.end = time.Now()
	return err
}

func (t *trial) evaluate(ctx context.Context) (result outcome, err error) {
	healthy := t.votersExcept(t.victim)[0].admin
	// The last events are still on their way.
	if err := sleep(ctx, time.Second); err != nil {
		return result, err
	}
	for _, l := range t.loads {
		h := l.snapshot()
		if err := h.complete(ctx, healthy, l.name); err != nil {
			return result, err
		}
		if err := h.save(logPath(l.name+".json"), t.faults); err != nil {
			return result, err
		}
		r := t.measure(l.name, h)
		result.Rows = append(result.Rows, r)
		if err := errors.Join(h.check(), t.checkPromises(r, h)); err != nil {
			result.fail("%s: %v", l.name, err)
		}
	}
	if t.patroni != nil {
		if err := t.patroni.checkStillPrimary(ctx, healthy); err != nil {
			result.fail("Patroni: %v", err)
		}
	}
	return result, nil
}

func (t *trial) checkPromises(r row, h history) error {
	mustUseSpare := t.fault == spareReturns && t.route == allEndpoints && t.suite == goOnQuorate
	// A follower of etcd lets calls wait through a brief cut.
	mustWait := t.route == oneEndpoint && t.role == follower && t.suite == goOnQuorate
	switch {
	case t.mustRecover() && r.recovery() == never:
		return errors.New("the client does not recover")
	case t.mustKeepSessions() && r.LostSessions > 0:
		return errors.New("a session is lost")
	case t.fault == spareReturns && r.FailedCalls > 0:
		return errors.New("the spare makes calls fail")
	case t.fault.isBrief() && r.recovery() == 0:
		return errors.New("the fault had no effect")
	case mustWait && slices.ContainsFunc(h.Calls, call.hasFailedEarly):
		return errors.New("calls fail that would wait with etcd")
	case mustUseSpare && !h.hasResponseFrom(t.victim.id):
		return errors.New("the spare has answered no call")
	}
	return nil
}
