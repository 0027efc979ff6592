package main

import (
	"slices"
	"testing"
	"time"
)

func TestKindThatNeverHappenedFailsTheRun(t *testing.T) {
	c := newCounts()
	for _, value := range []string{"first", "first", "second"} {
		c.observe(logSegments, value)
		c.observe(certificates, "always the same")
	}
	_, failures := c.check(time.Hour)
	if c.get(logSegments) != 1 || slices.Contains(failures, "the run had no "+string(logSegments)) {
		t.Errorf("%d rotations: %q", c.get(logSegments), failures)
	}
	if !slices.Contains(failures, "the run had no "+string(certificates)) {
		t.Errorf("the failures are %q", failures)
	}
}
