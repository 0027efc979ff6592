// Checks of correctness, which hold for both programs and with every fault.

package main

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

func (h history) check() error {
	if err := h.checkWrites(); err != nil {
		return err
	}
	for key := range keyCount {
		if err := h.checkLinearizable(key); err != nil {
			return err
		}
	}
	for _, w := range h.Watches {
		if err := h.checkWatch(w); err != nil {
			return err
		}
	}
	return nil
}

func (h history) checkWrites() error {
	if !slices.ContainsFunc(h.Calls, call.isAcknowledgedPut) {
		return errors.New("no put is acknowledged")
	}
	remaining := h.putsByValue()
	for _, e := range h.Committed {
		if _, isKnown := remaining[e.Value]; !isKnown {
			return fmt.Errorf("%s is committed more often than it was put", e.Value)
		}
		delete(remaining, e.Value)
	}
	for _, c := range remaining {
		if c.isAcknowledgedPut() {
			return fmt.Errorf("%s is acknowledged, but lost", c.Value)
		}
	}
	return nil
}

func (h history) expectedEvents(w watch) []event {
	puts := h.putsByValue()
	return slices.DeleteFunc(slices.Clone(h.Committed), func(e event) bool {
		return !w.covers(puts[e.Value].Key)
	})
}

// The model is a register whose puts take effect in the order of their revisions.
func (h history) checkLinearizable(key int) error {
	predecessors, last := map[string]string{}, ""
	for _, e := range h.expectedEvents(watch{Key: key}) {
		predecessors[e.Value], last = last, e.Value
	}
	model := porcupine.Model{
		Init: func() any { return "" },
		Step: func(state, input, _ any) (bool, any) {
			c := input.(call)
			if c.Kind == put {
				return state == predecessors[c.Value], c.Value
			}
			return state == c.Value, state
		},
	}
	var operations []porcupine.Operation
	origin := h.Calls[0].Began
	for _, c := range h.Calls {
		_, isCommitted := predecessors[c.Value]
		hasEffect := c.Kind == put && isCommitted || c.Kind == get && c.Error == ""
		if c.Key != key || !hasEffect {
			continue
		}
		began, ended := int64(c.Began.Sub(origin)), int64(c.Ended.Sub(origin))
		// A put that has failed may take effect later.
		if c.Error != "" {
			ended = math.MaxInt64
		}
		operations = append(operations, porcupine.Operation{Input: c, Call: began, Return: ended})
	}
	result := porcupine.CheckOperationsTimeout(model, operations, time.Minute)
	if result != porcupine.Ok {
		return fmt.Errorf("linearizability of key %d: %s", key, result)
	}
	return nil
}

// A watch that only lacks the last events is correct, but has not recovered.
func (h history) checkWatch(w watch) error {
	expected := h.expectedEvents(w)
	for i, got := range w.Arrivals {
		if i >= len(expected) || got.event != expected[i] {
			return fmt.Errorf("watch %q misses or repeats an event at %v", w.Name, got.event)
		}
	}
	return nil
}

func (h history) checkWatchesCaughtUp() error {
	for _, w := range h.Watches {
		if missing := len(h.expectedEvents(w)) - len(w.Arrivals); missing > 0 {
			return fmt.Errorf("watch %q lacks %d events", w.Name, missing)
		}
	}
	return nil
}
