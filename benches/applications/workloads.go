// What each client library does in a story, and what must be true afterwards.

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	readInterval  = 100 * time.Millisecond
	writeInterval = 200 * time.Millisecond
	writerCount   = 3
	lockCount     = 5
)

type workload interface {
	name() string
	connect(ctx context.Context) error
	// Makes the calls before the load begins. An error means that the story cannot run.
	prepare(ctx context.Context) error
	run(ctx context.Context)
	// Returns a finding without a problem if all is right.
	check(ctx context.Context) (finding, error)
}

// A worker has what all workloads need.
type worker struct {
	*story
	library library
	app     application
	// No other workload uses a key that begins with this one.
	key string
}

// Each workload has its own client, as if it were a program of its own. Otherwise the errors of
// one would open Node's circuit breaker for all, and hide what happens to the others.
func (s *story) newWorkloads(l library) []workload {
	newWorker := func(name string) worker {
		return worker{story: s, library: l, key: l.name + "/" + name}
	}
	return []workload{
		&writes{worker: newWorker("writes")},
		&counter{worker: newWorker("counter")},
		&locks{worker: newWorker("held")},
		&locks{worker: newWorker("retaken"), isRetaken: true},
		&idleWatch{worker: newWorker("watch")},
	}
}

func (w *worker) name() string { return w.key }

func (w *worker) connect(ctx context.Context) error { return w.connectWith(ctx, application.get) }

// Opens clients until the victim answers the first call of one.
func (w *worker) connectWith(
	ctx context.Context, firstCall func(application, context.Context, string) (uint64, error),
) error {
	var callErr error
	clients := 0
	err := openOn(ctx, w.victim, func(ctx context.Context) (member uint64, err error) {
		if w.app, err = w.library.open(ctx); err != nil {
			return 0, err
		}
		// jetcd takes turns, but may always begin with the member whose connection is ready first.
		for range clients % len(w.voters) {
			_, _ = w.app.get(ctx, w.key)
		}
		clients++
		// A member of etcd refuses a watch if it has not yet applied the client's login.
		if member, callErr = firstCall(w.app, ctx, w.key); callErr != nil {
			return 0, sleep(ctx, retryPause)
		}
		return member, nil
	})
	return errors.Join(err, callErr)
}

// A member treats the calls of a client by what it has seen of its other calls.
func (w *worker) readInBackground(ctx context.Context) {
	for number := 0; w.pause(readInterval); number++ {
		go w.app.get(ctx, fmt.Sprint("other", number))
	}
}

// Repeats a call until it succeeds, and returns false if the load ends first.
func (w *worker) repeat(call func() error) bool {
	for call() != nil {
		if !w.pause(retryPause) {
			return false
		}
	}
	return true
}

func (w *worker) numberedKey(number int) string { return fmt.Sprint(w.key, number) }

func (w *worker) finding(problem string, isRepeat bool) finding {
	return finding{
		Library: w.library.name, Check: w.key, Problem: problem,
		IsOwnRepeat: isRepeat && w.library.repeatsWrites,
	}
}

// Each writer puts 0, 1, 2 and so on, and repeats a number until it is acknowledged.
type writes struct {
	worker
	writers [writerCount]sequence
}

type sequence struct {
	// How often each number was put.
	attempts     []int
	acknowledged int
}

// This is the form that readCommitted looks for.
func valueFormat(key string) string { return "<" + key + " %d>" }

func (w *writes) prepare(ctx context.Context) error { return w.app.put(ctx, w.key, "first") }

func (w *writes) run(ctx context.Context) {
	go w.readInBackground(ctx)
	var running sync.WaitGroup
	for i := range w.writers {
		key, s := w.numberedKey(i), &w.writers[i]
		put := func() error {
			s.attempts[s.acknowledged]++
			return w.app.put(ctx, key, fmt.Sprintf(valueFormat(key), s.acknowledged))
		}
		running.Go(func() {
			for ; w.pause(writeInterval); s.acknowledged++ {
				if s.attempts = append(s.attempts, 0); !w.repeat(put) {
					return
				}
			}
		})
	}
	running.Wait()
}

func (w *writes) check(ctx context.Context) (finding, error) {
	var worst finding
	for i, s := range w.writers {
		key := w.numberedKey(i)
		events, err := readCommitted(ctx, w.victim.admin, key, w.compacted)
		if err != nil {
			return finding{}, err
		}
		committed := make([]int, len(events))
		for i, e := range events {
			if _, err := fmt.Sscanf(e.Value, valueFormat(key), &committed[i]); err != nil {
				return finding{}, err
			}
		}
		// A repeat may be allowed, so it must not hide a lost write.
		problem, isRepeat := s.check(committed)
		if problem != "" && (worst.Problem == "" || !isRepeat) {
			worst = w.finding(problem, isRepeat)
		}
	}
	return worst, nil
}

func (s sequence) check(committed []int) (problem string, isRepeat bool) {
	if s.acknowledged == 0 {
		return "no write is acknowledged", false
	}
	counts := map[int]int{}
	for _, number := range committed {
		counts[number]++
	}
	for number := range s.acknowledged {
		if counts[number] == 0 {
			return "an acknowledged write is lost", false
		}
	}
	if !slices.IsSorted(committed) {
		return "an old write has overwritten a newer, acknowledged one", true
	}
	for number, attempts := range s.attempts {
		if counts[number] > attempts {
			return "one call has written twice", true
		}
	}
	return "", false
}

type counter struct {
	worker
	calls, acknowledged int
}

func (c *counter) prepare(ctx context.Context) error { return c.increment(ctx) }

func (c *counter) increment(ctx context.Context) error {
	c.calls++
	err := c.app.increment(ctx, c.key)
	if err == nil {
		c.acknowledged++
	}
	return err
}

func (c *counter) run(ctx context.Context) {
	// Without a pause, the fault nearly always begins between a read and its write.
	for c.pause(time.Millisecond) {
		c.repeat(func() error { return c.increment(ctx) })
	}
}

func (c *counter) check(ctx context.Context) (finding, error) {
	response, err := c.victim.admin.Get(ctx, c.key)
	if err != nil {
		return finding{}, err
	}
	value := 0
	for _, kv := range response.Kvs {
		value, err = strconv.Atoi(string(kv.Value))
	}
	return c.finding(c.checkValue(value)), err
}

func (c *counter) checkValue(value int) (problem string, isRepeat bool) {
	switch {
	case value > c.calls:
		return fmt.Sprintf("%d increments have added %d", c.calls, value), true
	case value < c.acknowledged:
		return fmt.Sprintf("%d acknowledged increments have added %d", c.acknowledged, value), false
	}
	return "", false
}

// The locks are held to the end. Retaken ones are released and taken again when the fault begins.
type locks struct {
	worker
	isRetaken bool
}

func (l *locks) connect(ctx context.Context) error {
	if l.library.sharesRenewals {
		return l.connectWith(ctx, openRenewals)
	}
	return l.worker.connect(ctx)
}

func (l *locks) prepare(ctx context.Context) (err error) {
	for i := 0; i < lockCount && err == nil; i++ {
		err = l.app.lock(ctx, l.numberedKey(i))
	}
	// A release that always fails would keep the lock, and pass the check.
	if err == nil && l.isRetaken {
		err = errors.Join(l.app.unlock(ctx, l.numberedKey(0)), l.app.lock(ctx, l.numberedKey(0)))
	}
	return err
}

func (l *locks) run(ctx context.Context) {
	if !l.isRetaken {
		return
	}
	go l.readInBackground(ctx)
	<-l.faultBegun
	var running sync.WaitGroup
	for i := range lockCount {
		running.Go(func() {
			if l.repeat(func() error { return l.app.unlock(ctx, l.numberedKey(i)) }) {
				l.repeat(func() error { return l.app.lock(ctx, l.numberedKey(i)) })
			}
		})
	}
	running.Wait()
}

// Every library gives a lock without a key to the next client that asks for it.
func (l *locks) check(ctx context.Context) (finding, error) {
	response, err := l.victim.admin.Get(ctx, l.key, clientv3.WithPrefix())
	if err != nil || len(response.Kvs) >= lockCount {
		return finding{}, err
	}
	problem := fmt.Sprintf("%d of %d locks are lost", lockCount-len(response.Kvs), lockCount)
	if l.isRetaken {
		problem += " after a release and a new request"
	}
	return l.finding(problem, false), nil
}

// The watch gets its first event after the fault.
type idleWatch struct{ worker }

func (w *idleWatch) connect(ctx context.Context) error {
	return w.connectWith(ctx, application.watch)
}

func (w *idleWatch) prepare(context.Context) error { return nil }
func (w *idleWatch) run(context.Context)           {}

func (w *idleWatch) check(ctx context.Context) (finding, error) {
	if _, err := w.victim.admin.Put(ctx, w.key, ""); err != nil {
		return finding{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	switch err := w.app.awaitEvent(ctx); {
	case err == nil:
		return finding{}, nil
	case ctx.Err() != nil:
		return w.finding("an idle watch stays silent", false), nil
	default:
		return w.finding(fmt.Sprintf("an idle watch has ended: %.120q", err), false), nil
	}
}
