// A round of the long run: the loads run, pause, and have their histories checked. A single check
// at the end would need all revisions, which are compacted long before.

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"math"
	"slices"
	"time"
)

// The load runs for this long before the round's fault, and again after it.
const halfRound = 10 * time.Second

// The fault may be nil.
func (r *longRun) runRound(ctx context.Context, fault func(context.Context) error) error {
	began := time.Now()
	err := r.underLoad(ctx, func() error {
		if err := sleep(ctx, halfRound); err != nil {
			return err
		}
		if fault != nil {
			if err := fault(ctx); err != nil {
				return err
			}
		}
		return errors.Join(r.setRole(ctx, r.steadyLeader, leader), sleep(ctx, halfRound))
	})
	if err != nil {
		return err
	}
	checked := int64(math.MaxInt64)
	for _, l := range r.loads {
		h, err := r.checkLoad(ctx, l)
		if err == nil {
			err = r.measureCalls(l.name, h.Calls, began)
		}
		if err != nil {
			saveErr := h.save(logPath(l.name+".json"), nil)
			return errors.Join(fmt.Errorf("%s: %w", l.name, err), saveErr)
		}
		checked = min(checked, h.lastRevision())
		l.record(func(all *history) { all.trim(h.Committed) })
	}
	r.compactor.checked.Store(checked)
	return nil
}

func (r *longRun) checkLoad(ctx context.Context, l *load) (history, error) {
	h := l.snapshot()
	if err := h.complete(ctx, r.steadyLeader.admin, l.name); err != nil {
		return h, err
	}
	if slices.Contains(slices.Collect(maps.Values(h.Sessions)), false) {
		return h, errors.New("a session is lost")
	}
	lagErr := waitFor(ctx, "the last events", func(context.Context) error {
		h.Watches = l.snapshot().Watches
		return h.checkWatchesCaughtUp()
	})
	return h, errors.Join(h.check(), lagErr)
}

// Looks only at this round's calls, because the history keeps some earlier ones.
func (r *longRun) measureCalls(name string, calls []call, began time.Time) error {
	times, failed := map[callKind][]time.Duration{}, 0
	for _, c := range calls {
		switch {
		case c.Began.Before(began):
		case c.Error != "":
			failed++
		default:
			times[c.Kind] = append(times[c.Kind], c.Ended.Sub(c.Began))
		}
	}
	for _, kind := range []callKind{put, get} {
		if len(times[kind]) == 0 {
			return fmt.Errorf("no %s has succeeded for a whole round", kind)
		}
		// In the very last round all processes are new, which would hide their slowing down.
		if r.sampling.Err() == nil {
			r.monitor.recordLatency(fmt.Sprint(name, " ", kind), times[kind])
		}
	}
	r.counts.add(checkedPuts, len(times[put]))
	if failed > 0 {
		log.Printf("%d calls of %s have failed in this round", failed, name)
	}
	return nil
}
