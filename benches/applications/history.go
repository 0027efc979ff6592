// What the clients of one load saw, and what the cluster committed.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"regexp"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

type callKind string

const (
	put      callKind = "put"
	get      callKind = "get"
	newWatch callKind = "watch"
	// A new client connects, and watches.
	newClient callKind = "client"
)

type call struct {
	Kind callKind
	Key  int
	// Written or read. No two puts have the same value.
	Value        string
	Began, Ended time.Time
	Error        string
	// The member that answered, if the client tells.
	Member uint64
}

func (c call) isAcknowledgedPut() bool { return c.Kind == put && c.Error == "" }

func (c call) hasFailedEarly() bool {
	return c.Error != "" && c.Ended.Sub(c.Began) < callTimeout-hangThreshold
}

type event struct {
	Revision int64
	Value    string
}

type arrival struct {
	event
	Time time.Time
}

const allKeys = -1

type watch struct {
	Name     string
	Key      int
	Arrivals []arrival
}

func (w watch) covers(key int) bool { return w.Key == allKeys || w.Key == key }

type history struct {
	Calls   []call
	Watches []watch
	// Why the application had to open a watch again.
	WatchErrors []string
	// Whether each session is alive.
	Sessions  map[clientv3.LeaseID]bool
	Committed []event
}

func (h history) putsByValue() map[string]call {
	puts := map[string]call{}
	for _, c := range h.Calls {
		if c.Kind == put {
			puts[c.Value] = c
		}
	}
	return puts
}

func (h history) hasResponseFrom(member uint64) bool {
	return slices.ContainsFunc(h.Calls, func(c call) bool { return c.Member == member })
}

func (h history) save(path string, faults []time.Time) error {
	text, err := json.MarshalIndent(map[string]any{"Faults": faults, "History": h}, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o644)
}

// Adds what a healthy member knows. A client may believe in a lease that has expired.
func (h *history) complete(ctx context.Context, member *clientv3.Client, name string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for lease, isAlive := range h.Sessions {
		remaining, err := member.TimeToLive(ctx, lease)
		if err != nil {
			return err
		}
		h.Sessions[lease] = isAlive && remaining.TTL >= 0
	}
	events, err := readCommitted(ctx, member, name, h.lastRevision()+1)
	h.Committed = slices.Concat(h.Committed, events)
	return err
}

func (h history) lastRevision() int64 {
	if len(h.Committed) == 0 {
		return 0
	}
	return h.Committed[len(h.Committed)-1].Revision
}

// Forgets what has been checked, so that a history of any length fits in memory. Later checks still
// need the last put of each key, and the failed puts, which may yet take effect.
func (h *history) trim(committed []event) {
	puts := h.putsByValue()
	isCommitted, last := map[string]bool{}, map[int]string{}
	for _, e := range committed {
		isCommitted[e.Value], last[puts[e.Value].Key] = true, e.Value
	}
	isOverwritten := func(value string) bool {
		return isCommitted[value] && last[puts[value].Key] != value
	}
	h.Calls = slices.DeleteFunc(h.Calls, func(c call) bool {
		return c.Kind != put || isOverwritten(c.Value)
	})
	h.Committed = slices.DeleteFunc(committed, func(e event) bool { return isOverwritten(e.Value) })
	for i, w := range h.Watches {
		h.Watches[i].Arrivals = slices.DeleteFunc(w.Arrivals, func(a arrival) bool {
			return isOverwritten(a.Value)
		})
	}
	h.WatchErrors = nil
}

// Reads all writes of a load from a member. Kubernetes wraps values, so they are searched for.
func readCommitted(
	ctx context.Context, member *clientv3.Client, name string, firstRevision int64,
) ([]event, error) {
	last, err := member.Put(ctx, "last", "")
	if err != nil {
		return nil, err
	}
	pattern := regexp.MustCompile("<" + name + ` \d+>`)
	var events []event
	responses := member.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(firstRevision))
	for response := range responses {
		for _, e := range response.Events {
			if e.Kv.ModRevision == last.Header.Revision {
				return events, nil
			}
			if value := pattern.Find(e.Kv.Value); value != nil {
				events = append(events, event{e.Kv.ModRevision, string(value)})
			}
		}
	}
	return nil, errors.New("cannot read the committed writes")
}
