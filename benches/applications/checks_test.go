package main

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func at(milliseconds int64) time.Time { return time.UnixMilli(milliseconds) }

// The second put times out, and takes effect after the third.
func soundHistory() history {
	a, c, b := event{2, "a"}, event{3, "c"}, event{4, "b"}
	return history{
		Calls: []call{
			{Kind: put, Value: "a", Began: at(0), Ended: at(10)},
			{Kind: put, Value: "b", Began: at(1200), Ended: at(1900), Error: "timeout"},
			{Kind: put, Value: "c", Began: at(2000), Ended: at(2010)},
			{Kind: get, Value: "c", Began: at(2100), Ended: at(2110)},
		},
		Watches:   []watch{{Arrivals: []arrival{{a, at(10)}, {c, at(3000)}, {b, at(3000)}}}},
		Committed: []event{a, c, b},
	}
}

func TestChecksFindEachViolation(t *testing.T) {
	for name, test := range map[string]struct {
		change   func(*history)
		expected string
	}{
		"sound":        {func(*history) {}, "<nil>"},
		"empty":        {func(h *history) { *h = history{} }, "no put"},
		"stale read":   {func(h *history) { h.Calls[3].Value = "a" }, "Illegal"},
		"puts swapped": {func(h *history) { h.Calls[1].Error = "" }, "Illegal"},
		"lost put":     {func(h *history) { h.Committed = h.Committed[1:] }, "lost"},
		"repeated put": {func(h *history) { h.Committed[2].Value = "c" }, "more often"},
		"missed event": {
			func(h *history) { h.Watches[0].Arrivals = h.Watches[0].Arrivals[1:] }, "misses",
		},
		"repeated event": {
			func(h *history) { h.Watches[0].Arrivals[2] = h.Watches[0].Arrivals[1] }, "repeats",
		},
	} {
		h := soundHistory()
		test.change(&h)
		if got := fmt.Sprint(h.check()); !strings.Contains(got, test.expected) {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestRecoveryCountsFromTheLatestFault(t *testing.T) {
	got := timeline{[]time.Time{at(100), at(1000)}, at(9000)}.measure("", soundHistory())
	expected := row{
		Began: 200 * time.Millisecond, Ended: 900 * time.Millisecond, Watches: 2 * time.Second,
		Calls: 3, FailedCalls: 1,
	}
	if got != expected {
		t.Errorf("%+v", got)
	}
}

func TestFailureAtTheEndAndSilentWatchAreNoRecovery(t *testing.T) {
	h := soundHistory()
	h.Watches[0].Arrivals = h.Watches[0].Arrivals[:1]
	got := timeline{[]time.Time{at(1000)}, at(3000)}.measure("", h)
	if got.Began != never || got.Watches != never {
		t.Errorf("%+v", got)
	}
}

func TestTrimmedHistoryStillChecksTheNextRound(t *testing.T) {
	for read, expected := range map[string]string{"b": "<nil>", "c": "Illegal", "": "Illegal"} {
		h := soundHistory()
		h.trim(h.Committed)
		if len(h.Calls) != 1 || len(h.Committed) != 1 || len(h.Watches[0].Arrivals) != 1 {
			t.Fatalf("more than the last put is left: %+v", h)
		}
		d := event{5, "d"}
		h.Calls = append(h.Calls,
			call{Kind: get, Value: "b", Began: at(3500), Ended: at(3510)},
			call{Kind: get, Value: read, Began: at(4000), Ended: at(4010)},
			call{Kind: put, Value: "d", Began: at(5000), Ended: at(5010)})
		h.Committed = append(h.Committed, d)
		if got := fmt.Sprint(h.check()); !strings.Contains(got, expected) {
			t.Errorf("read of %q: %s", read, got)
		}
		if h.checkWatchesCaughtUp() == nil {
			t.Error("the watch lacks the last event, but counts as caught up")
		}
	}
}
