package main

import (
	"math"
	"strings"
	"testing"
	"time"
)

// Samples a function of the minutes since the start of the series.
func sampled(m metric, start, length time.Duration, value func(minutes float64) float64) *series {
	s := &series{metric: m, source: "m1"}
	for age := time.Duration(0); age <= length; age += sampleInterval {
		s.points = append(s.points, point{start + age, value(age.Minutes())})
	}
	return s
}

func flat(float64) float64             { return 100 }
func sawTooth(minutes float64) float64 { return 100 + 64*math.Mod(minutes, 1.8)/1.8 }
func slowLeak(minutes float64) float64 { return 100 + 0.1*minutes }

func TestOnlyLastingGrowthIsFound(t *testing.T) {
	for name, test := range map[string]struct {
		value     func(minutes float64) float64
		isGrowing bool
	}{
		"flat":              {flat, false},
		"saw-tooth":         {sawTooth, false},
		"warm-up then flat": {func(m float64) float64 { return 5 * min(m, 50) }, false},
		"one late step":     {func(m float64) float64 { return 100 + 50*math.Floor(m/85) }, false},
		"falling":           {func(m float64) float64 { return 200 - m }, false},
		"slow leak":         {slowLeak, true},
		"leak in steps":     {func(m float64) float64 { return 100 + 8*math.Floor(m/20) }, true},
		"slow leak below a saw-tooth": {
			func(m float64) float64 { return slowLeak(m) + sawTooth(m) }, true,
		},
	} {
		s := sampled(memory, 0, 2*time.Hour, test.value)
		if s.isGrowing() != test.isGrowing {
			t.Errorf("%s: the baselines are %v", name, s.baselines())
		}
	}
}

func TestLatencyMustRiseByAShareOfItself(t *testing.T) {
	for base, expected := range map[float64]bool{1: true, 100: false} {
		s := sampled(medianLatency, 0, time.Hour, func(m float64) float64 { return base + m/10 })
		if s.isGrowing() != expected {
			t.Errorf("from %v ms: the baselines are %v", base, s.baselines())
		}
	}
}

func TestRestartsDoNotHideALeak(t *testing.T) {
	const lifetime = 10 * time.Minute
	var processes []*series
	joined := &series{metric: memory}
	for start := time.Duration(0); start < 2*time.Hour; start += lifetime {
		s := sampled(memory, start, lifetime, func(m float64) float64 { return 100 + 2*m })
		processes = append(processes, s)
		joined.points = append(joined.points, s.points...)
	}
	if joined.isGrowing() {
		t.Fatal("this leak shows even without a series for each process")
	}
	if _, failures := checkGrowth([]metric{memory}, processes); len(failures) != len(processes) {
		t.Errorf("the failures are %q", failures)
	}
}

func TestEachProcessHasItsOwnSeries(t *testing.T) {
	m := newMonitor()
	first, second := &process{machine: "m1"}, &process{machine: "m1"}
	for _, p := range []*process{first, first, second} {
		m.record(seriesKey{memory, p.machine, p}, 1)
	}
	if len(m.series) != 2 || len(m.series[0].points) != 2 {
		t.Errorf("the series are %v", m.series)
	}
}

func TestEachMetricNeedsOneLongSeries(t *testing.T) {
	all := []*series{
		sampled(memory, 0, time.Minute, flat),
		sampled(memory, time.Minute, seriesTimeMin, flat),
		sampled(openFiles, 0, seriesTimeMin-time.Minute, flat),
	}
	_, failures := checkGrowth([]metric{memory, openFiles}, all)
	const expected = "too short to check growth in open files:"
	if len(failures) != 1 || !strings.Contains(failures[0], expected) {
		t.Errorf("the failures are %q", failures)
	}
}
