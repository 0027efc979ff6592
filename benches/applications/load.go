// A load starts calls at a fixed rate, whether or not earlier ones have ended, and records what its
// clients see.

package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	callTimeout = 5 * time.Second // That of etcdctl.
	sessionTTL  = 10 * time.Second
	keyCount    = 8
)

type client interface {
	// Makes the call, and fills in its results.
	do(ctx context.Context, c *call) error
}

type load struct {
	name     string
	interval time.Duration
	// Drawn at random: a fixed order would fall into step with the clients' round robin.
	kinds   []callKind
	clients []client
	// Numbers go on from run to run, so that no value repeats.
	callCount int

	mutex   sync.Mutex
	history history
}

func (t *trial) addLoad(name string, callsPerSecond int, kinds ...callKind) *load {
	l := &load{name: name, interval: time.Second / time.Duration(callsPerSecond), kinds: kinds}
	l.history.Sessions = map[clientv3.LeaseID]bool{}
	t.loads = append(t.loads, l)
	return l
}

func (l *load) run(ctx context.Context, stop <-chan struct{}) {
	var running sync.WaitGroup
	defer running.Wait()
	ticks := time.Tick(l.interval)
	for ; ; l.callCount++ {
		select {
		case <-stop:
			return
		case <-ticks:
			number := l.callCount
			running.Go(func() { l.call(ctx, number) })
		}
	}
}

func (l *load) call(ctx context.Context, number int) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	c := call{Kind: l.kinds[rand.N(len(l.kinds))], Key: rand.N(keyCount), Began: time.Now()}
	if c.Kind == put {
		c.Value = fmt.Sprintf("<%s %d>", l.name, number)
	}
	if err := l.clients[number%len(l.clients)].do(ctx, &c); err != nil {
		c.Error = err.Error()
	}
	c.Ended = time.Now()
	l.record(func(h *history) { h.Calls = append(h.Calls, c) })
}

func (l *load) record(change func(*history)) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	change(&l.history)
}

func (l *load) snapshot() (copied history) {
	l.record(func(h *history) {
		copied = *h
		copied.Watches = slices.Clone(h.Watches)
		copied.Sessions = maps.Clone(h.Sessions)
	})
	return copied
}

// Adds a watch to the history, and returns the function that records its events.
func (l *load) addWatch(name string, key int) func(event) {
	var index int
	l.record(func(h *history) {
		index = len(h.Watches)
		h.Watches = append(h.Watches, watch{Name: name, Key: key})
	})
	return func(e event) {
		l.record(func(h *history) {
			h.Watches[index].Arrivals = append(h.Watches[index].Arrivals, arrival{e, time.Now()})
		})
	}
}

func (l *load) onWatchEnded(reason any) {
	l.record(func(h *history) { h.WatchErrors = append(h.WatchErrors, fmt.Sprint(reason)) })
}

func (l *load) recordSession(lease clientv3.LeaseID, isAlive bool) {
	l.record(func(h *history) { h.Sessions[lease] = isAlive })
}

// Opens a connection or stream until the wanted member answers it, and cancels the other attempts.
// Clients choose their member themselves, and the fault must not miss them by chance.
func openOn(ctx context.Context, m *machine, open func(context.Context) (uint64, error)) error {
	for range 100 {
		attemptCtx, cancel := context.WithCancel(ctx)
		context.AfterFunc(ctx, cancel)
		if member, err := open(attemptCtx); err != nil || member == m.id {
			return err
		}
		cancel()
	}
	return fmt.Errorf("no client chooses %s", m.name)
}

// Makes a few gets, until the wanted member answers. Returns the member that answered last.
func probe(ctx context.Context, through client, m *machine) (uint64, error) {
	c := call{Kind: get}
	for range 6 {
		if err := through.do(ctx, &c); err != nil || c.Member == m.id {
			return c.Member, err
		}
	}
	return c.Member, nil
}
