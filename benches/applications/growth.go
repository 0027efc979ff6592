// Decides whether a measured value keeps growing.
//
// A series is cut into four quarters of equal time. The first is the warm-up. Each other quarter
// has a baseline, which is a value near its lowest, so peaks and saw-teeth do not count. The series
// grows if the baseline rises twice, so a single step does not count either.

package main

import (
	"slices"
	"time"
)

// A quarter must be longer than the slowest saw-tooth, which is that of the Raft log's segments.
const seriesTimeMin = 4 * 2 * time.Minute

// A metric is a kind of series, and one panel of the chart.
type metric struct {
	name, unit string
	// A rise from one baseline to the next is noise unless it exceeds both of these.
	riseMax, relativeRiseMax float64
}

type point struct {
	// The time since the beginning of the run.
	time  time.Duration
	value float64
}

// A series ends when its value is reset: memory with the process, and a disk with the member.
// Otherwise restarts would make a leak look like a saw-tooth.
type series struct {
	metric metric
	// Series that follow each other, such as the processes of one machine, have the same source.
	source string
	points []point
}

func (s *series) span() time.Duration {
	if len(s.points) == 0 {
		return 0
	}
	return s.points[len(s.points)-1].time - s.points[0].time
}

// Returns the baselines of the last three quarters, or nil if the series is too short for them.
func (s *series) baselines() (baselines []float64) {
	if s.span() < seriesTimeMin {
		return nil
	}
	var quarters [4][]float64
	for _, p := range s.points {
		index := min(3, 4*(p.time-s.points[0].time)/s.span())
		quarters[index] = append(quarters[index], p.value)
	}
	for _, values := range quarters[1:] {
		if len(values) == 0 {
			return nil
		}
		baselines = append(baselines, percentile(values, 10))
	}
	return baselines
}

func (s *series) isGrowing() bool {
	b := s.baselines()
	return b != nil && s.metric.isRise(b[0], b[1]) && s.metric.isRise(b[1], b[2])
}

func (m metric) isRise(before, after float64) bool {
	return after-before > max(m.riseMax, m.relativeRiseMax*before)
}

// Sorts the values, of which there must be at least one.
func percentile[T float64 | time.Duration](values []T, percent int) T {
	slices.Sort(values)
	return values[len(values)*percent/100]
}
