// Chooses the stories of the sweep. Every story has all client libraries.

package main

import (
	"maps"
	"math/bits"
	"slices"
	"time"
)

// This fault outlasts a lock's TTL, and the wait of a gateway. If it hits the leader, the next one
// keeps the locks until 6.3 s after its beginning. With a fault of 6 s, the machine's load would
// therefore decide whether a thawed member passes the renewals on in time.
const beyondTTL = lockTTL + 500*time.Millisecond

var durations = []time.Duration{
	500 * time.Millisecond, time.Second, 1500 * time.Millisecond,
	3 * time.Second, beyondTTL, 12 * time.Second,
}

// Each of these has done harm, so every sample has them.
var regressions = []scenario{
	// An old write of the Go client came back after a newer one.
	{goOnQuorate, allEndpoints, cut, follower, 3 * time.Second, false},
	// Node lost its locks, and idle watches of the Go client ended.
	{goOnQuorate, oneEndpoint, cut, follower, 1500 * time.Millisecond, false},
	// One increment of Node added 2.
	{goOnQuorate, gateway, inboundCut, follower, 1500 * time.Millisecond, false},
	// The gateway's reset ended watches, and Node lost its locks.
	{goOnQuorate, gateway, frozen, leader, beyondTTL, true},
	{goOnQuorate, gateway, vanished, follower, 3 * time.Second, true},
	// After its thaw, a member executed the writes in connections that were reset.
	{goOnQuorate, gateway, frozen, follower, 3 * time.Second, false},
}

const choiceCount = 5

func (s scenario) choices() []string {
	login := "anonymous"
	if s.hasPassword {
		login = "password"
	}
	return []string{string(s.fault), s.duration.String(), string(s.role), string(s.route), login}
}

func allStories(suites ...suite) (all []scenario) {
	for _, suite := range suites {
		for _, f := range slices.Sorted(maps.Keys(shortFaults)) {
			for _, duration := range durations {
				for _, r := range []route{oneEndpoint, allEndpoints, haproxy, gateway} {
					for _, role := range []role{follower, leader} {
						all = append(all, scenario{suite, r, f, role, duration, false},
							scenario{suite, r, f, role, duration, true})
					}
				}
			}
		}
	}
	return all
}

// A combination has some of a story's choices. The others are empty.
type combination [choiceCount]string

func (s scenario) combinations(size int) (all []combination) {
	choices := s.choices()
	for mask := range uint(1 << choiceCount) {
		if bits.OnesCount(mask) != size {
			continue
		}
		var c combination
		for i, choice := range choices {
			if mask&(1<<i) != 0 {
				c[i] = choice
			}
		}
		all = append(all, c)
	}
	return all
}

// Adds the story with the most new pairs of choices, until there is none. New triples decide ties,
// because the last stories would otherwise all have the same route, role and login.
func sampleStories() (sample []scenario) {
	covered := map[combination]bool{}
	add := func(s scenario) {
		sample = append(sample, s)
		for _, c := range slices.Concat(s.combinations(2), s.combinations(3)) {
			covered[c] = true
		}
	}
	countNew := func(s scenario, size int) int {
		isCovered := func(c combination) bool { return covered[c] }
		return len(slices.DeleteFunc(s.combinations(size), isCovered))
	}
	for _, s := range regressions {
		add(s)
	}
	for candidates := allStories(goOnQuorate); ; {
		best := slices.MaxFunc(candidates, func(a, b scenario) int {
			if difference := countNew(a, 2) - countNew(b, 2); difference != 0 {
				return difference
			}
			return countNew(a, 3) - countNew(b, 3)
		})
		if countNew(best, 2) == 0 {
			return sample
		}
		add(best)
	}
}
