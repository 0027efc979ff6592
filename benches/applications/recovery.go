// Computes from a history when the clients had recovered.

package main

import (
	"math"
	"slices"
	"time"
)

const (
	// A call hangs, and an event is late, if it takes longer than this.
	hangThreshold = 500 * time.Millisecond
	// Clients have recovered only if the load ends with this time without such calls and events.
	quietTime = 3 * time.Second
	never     = time.Duration(math.MaxInt64)
)

type timeline struct {
	faults []time.Time
	// When the last call began.
	end time.Time
}

// A row has the figures of one kind of client. Its times count from the fault.
type row struct {
	Client string
	// By when all calls that failed or hung had begun, and had ended.
	Began, Ended time.Duration
	// By when all late events had arrived.
	Watches                    time.Duration
	Calls, FailedCalls         int
	EndedWatches, LostSessions int
}

func (r row) recovery() time.Duration { return max(r.Began, r.Ended, r.Watches) }

func (t timeline) measure(client string, h history) row {
	r := row{Client: client, EndedWatches: len(h.WatchErrors)}
	for _, isAlive := range h.Sessions {
		if !isAlive {
			r.LostSessions++
		}
	}
	for _, c := range h.Calls {
		if c.Ended.Before(t.faults[0]) {
			continue
		}
		r.Calls++
		if c.Error != "" {
			r.FailedCalls++
		}
		if c.Error != "" || c.Ended.Sub(c.Began) > hangThreshold {
			r.Began = max(r.Began, t.sinceFault(c, c.Began))
			r.Ended = max(r.Ended, t.sinceFault(c, c.Ended))
		}
	}
	for _, w := range h.Watches {
		r.Watches = max(r.Watches, t.measureWatch(w, h.Calls))
	}
	return r
}

func (t timeline) measureWatch(w watch, calls []call) (recovery time.Duration) {
	arrivals := map[string]time.Time{}
	for _, a := range w.Arrivals {
		arrivals[a.Value] = a.Time
	}
	for _, c := range calls {
		if !c.isAcknowledgedPut() || !w.covers(c.Key) {
			continue
		}
		arrived, hasArrived := arrivals[c.Value]
		if !hasArrived {
			return never
		}
		if arrived.Sub(c.Began) > hangThreshold {
			recovery = max(recovery, t.sinceFault(c, arrived))
		}
	}
	return recovery
}

// Returns the time from the fault that disturbed a call to a moment of that call.
func (t timeline) sinceFault(c call, moment time.Time) time.Duration {
	if t.end.Sub(c.Began) < quietTime {
		return never
	}
	for _, fault := range slices.Backward(t.faults) {
		// A fault also hits the calls that are under way.
		if fault.Before(c.Began.Add(hangThreshold)) {
			return moment.Sub(fault)
		}
	}
	return moment.Sub(t.faults[0])
}
