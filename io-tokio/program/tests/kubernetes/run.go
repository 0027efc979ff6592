package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

const (
	podWatchers = 2
	// How long the killed leader is down.
	downTime = 10 * time.Second
	// Limit for watchers to see the last changes.
	checksMax = time.Minute
)

// A run is the whole test on one server.
type run struct {
	ctx        context.Context
	fail       context.CancelCauseFunc
	supervisor *supervisor
	cluster    *cluster
	kubernetes *controlPlane
	// The servers that all members run in turn, if they do not stay with one.
	servers []string
	// What the watchers of all keys saw, one on each member.
	keys []*history
	pods []*podWatcher
	// The running watchers.
	background sync.WaitGroup
}

// runOn returns the figures of a run that passed.
func runOn(ctx context.Context, server, programs string, isBackup bool) (*figures, error) {
	begun := time.Now()
	folder, err := os.MkdirTemp("", "kubernetes-test-")
	if err != nil {
		return nil, err
	}
	ctx, fail := context.WithCancelCause(ctx)
	r := &run{ctx: ctx, fail: fail, supervisor: &supervisor{folder: folder, fail: fail}}
	found := &figures{server: filepath.Base(server)}
	if first, other, isMove := strings.Cut(server, ","); isMove {
		r.servers = []string{other, first}
		server = first
	}
	if isBackup {
		err = r.passWithBackup(server, programs)
	} else {
		err = r.pass(server, programs, found)
	}
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	fail(nil)
	r.supervisor.endAll()
	r.background.Wait()
	if err != nil && err != errInterrupted {
		return nil, fmt.Errorf("%w\nlogs and data are in %s", err, folder)
	}
	found.duration = time.Since(begun)
	if removed := os.RemoveAll(folder); err == nil {
		err = removed
	}
	return found, err
}

func (r *run) pass(server, programs string, found *figures) (err error) {
	progress("three members of %s start", server)
	if r.cluster, err = startCluster(r.ctx, r.supervisor, server); err != nil {
		return err
	}
	r.watchMembers()
	probing, endProbe := context.WithCancel(r.ctx)
	defer endProbe()
	probe := &probe{}
	var probed sync.WaitGroup
	probed.Go(func() { probe.run(probing, r.cluster.client) })

	progress("Kubernetes starts, with %d nodes", nodeCount)
	r.kubernetes, err = startControlPlane(r.ctx, r.supervisor, programs, r.cluster.urls())
	if err != nil {
		return err
	}
	r.watchPods()
	if err := r.work(); err != nil {
		return err
	}
	progress("watchers are compared")
	if err := until(r.ctx, checksMax, "changes of pods", r.checkPods); err != nil {
		return err
	}
	r.kubernetes.end()
	endProbe()
	probed.Wait()
	if err := until(r.ctx, checksMax, "changes of keys", r.checkKeys); err != nil {
		return err
	}
	if err := r.cluster.checkAlarms(r.ctx); err != nil {
		return err
	}
	found.withoutWriteMax = probe.longest
	return r.measure(found)
}

func (r *run) work() error {
	client := r.kubernetes.client
	progress("%d pods are deployed", deploymentCount*podsEach)
	if err := deploy(r.ctx, client); err != nil {
		return err
	}
	disturbed := make(chan error, 1)
	go func() { disturbed <- r.disturb() }()
	for version, isOver := 2, false; !isOver; version++ {
		progress("all pods roll to version %d", version)
		if err := roll(r.ctx, client, version); err != nil {
			return err
		}
		select {
		case err := <-disturbed:
			if err != nil {
				return err
			}
			isOver = true
		default:
		}
	}
	progress("everything is deleted")
	return deleteAll(r.ctx, client)
}

// move replaces each member by one of the next server, until all have run every server.
func (r *run) move() error {
	for _, server := range r.servers {
		progress("all members move to %s", filepath.Base(server))
		for _, member := range r.cluster.members {
			member.program = server
			if err := r.cluster.replace(r.ctx, member); err != nil {
				return err
			}
		}
	}
	progress("all members are back")
	return nil
}

// disturb kills the leader, and replaces a member that neither was killed nor leads now.
func (r *run) disturb() error {
	pause(r.ctx, 5*time.Second)
	if len(r.servers) > 0 {
		return r.move()
	}
	killed, err := r.cluster.killLeader(r.ctx, downTime)
	if err != nil {
		return err
	}
	leader, err := r.cluster.leader(r.ctx)
	if err != nil {
		return err
	}
	for _, member := range r.cluster.members {
		if member != killed && member != leader {
			if err := r.cluster.replace(r.ctx, member); err != nil {
				return err
			}
			break
		}
	}
	progress("all members are there again")
	return nil
}

func (r *run) watchMembers() {
	for _, member := range r.cluster.members {
		h := &history{name: "the watcher on member " + member.name}
		r.keys = append(r.keys, h)
		r.background.Go(func() {
			if err := watchKeys(r.ctx, member.client, 1, h); err != nil {
				r.fail(err)
			}
		})
	}
}

func (r *run) watchPods() {
	for number := range podWatchers {
		watcher := &podWatcher{name: fmt.Sprintf("watcher %d of pods", number+1)}
		r.pods = append(r.pods, watcher)
		r.background.Go(func() { watcher.run(r.ctx, r.kubernetes.client) })
	}
}

// checkPods compares what the API server told of pods with what its store did.
func (r *run) checkPods(context.Context) error {
	pods := podChanges(r.keys[0].all())
	for _, watcher := range r.pods {
		if err := watcher.check(pods); err != nil {
			return fmt.Errorf("%s: %w", watcher.name, err)
		}
	}
	return nil
}

// checkKeys compares the watchers of all keys with each other and with the history that is left.
func (r *run) checkKeys(ctx context.Context) error {
	now, err := r.cluster.client.Get(ctx, "health")
	if err != nil {
		return err
	}
	last := now.Header.Revision
	first, err := r.cluster.checkData(ctx, last)
	if err != nil {
		return err
	}
	for number, h := range r.keys {
		if err := checkComplete(h.all(), last); err != nil {
			return fmt.Errorf("%s: %w", h.name, err)
		}
		if err := checkEqual(h.all(), r.keys[0].all()); err != nil {
			return fmt.Errorf("%s, beside the one on member a: %w", h.name, err)
		}
		left, err := replay(ctx, r.cluster.members[number].client, first, last)
		if err != nil {
			return err
		}
		if err := checkEqual(since(h.all(), first), left); err != nil {
			return fmt.Errorf("%s, beside the member's history: %w", h.name, err)
		}
	}
	return nil
}

func (r *run) measure(found *figures) error {
	for _, h := range r.keys {
		found.changes += len(h.all())
	}
	for _, watcher := range r.pods {
		found.changes += watcher.count()
	}
	for _, member := range r.cluster.members {
		status, err := member.client.Status(r.ctx, member.url)
		if err != nil {
			return err
		}
		found.writes = status.Header.Revision - 1
		member.usage.measure(member)
		member.usage.database = status.DbSize
		found.members = append(found.members, member.usage)
	}
	return nil
}
