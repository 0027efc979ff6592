// The scenarios, and what Quorate promises in each.

package main

import (
	"path"
	"slices"
	"time"
)

// A route is how clients reach the cluster.
type route string

const (
	allEndpoints route = "endpoints"
	gateway      route = "gateway"
	keepAlive    route = "keep-alive" // All endpoints, and gRPC's pings.
	oneEndpoint  route = "one-endpoint"
	haproxy      route = "haproxy"
)

// A suite says which server runs, and which clients. A story always has all of its clients.
type suite string

const (
	goOnQuorate     suite = "quorate"
	goOnEtcd        suite = "etcd"
	othersOnQuorate suite = "others"          // Kubernetes, Patroni and Python.
	keepingClients  suite = "quorate-keeping" // With --send-clients-away=false.
	longRunSuite    suite = "long-run"        // Go and Kubernetes.
)

// A role is what the victim, the member that the fault hits, is at that time.
type role string

const (
	leader   role = "leader"
	follower role = "follower"
)

type scenario struct {
	suite suite
	route route
	fault fault
	role  role
	// Only the stories of the sweep have these.
	duration    time.Duration
	hasPassword bool
}

func scenarios() []scenario {
	suites := []suite{goOnQuorate, goOnEtcd, othersOnQuorate}
	var all []scenario
	add := func(r route, faults ...fault) {
		for _, f := range faults {
			for _, role := range []role{leader, follower} {
				for _, suite := range suites {
					all = append(all, scenario{suite: suite, route: r, fault: f, role: role})
				}
			}
		}
	}
	add(allEndpoints, killed, cut, hungDisk, fullDisk, vanished, frozen, spareReturns, briefSplit)
	add(gateway, killed, cut, hungDisk, fullDisk, vanished, frozen, spareReturns, allReplaced)
	add(keepAlive, vanished, frozen)
	add(oneEndpoint, briefCut, briefSplit)
	all = slices.DeleteFunc(all, scenario.isLeftOut)
	// API servers would disturb the figures of the Go client, if they ran at the same time.
	slices.SortStableFunc(all, func(a, b scenario) int {
		return slices.Index(suites, a.suite) - slices.Index(suites, b.suite)
	})
	return append(all, scenario{suite: goOnQuorate, route: gateway, fault: noFault})
}

func (s scenario) name() string {
	if s.isStory() {
		return path.Join(string(s.suite), path.Join(s.choices()...))
	}
	return path.Join(string(s.suite), string(s.route), string(s.fault), string(s.role))
}

func (s scenario) isLatency() bool { return s.fault == noFault }
func (s scenario) isLongRun() bool { return s.suite == longRunSuite }
func (s scenario) isStory() bool   { return s.duration > 0 }

func (s scenario) isLeftOut() bool {
	hitsAllAlike := s.fault == allReplaced || s.fault == briefSplit && s.route != oneEndpoint
	return hitsAllAlike && s.role == follower ||
		s.fault.hasSpares() && s.suite == goOnEtcd ||
		!s.hasGoals() && s.suite == othersOnQuorate
}

// No server can reach the clients of a silent machine.
func (s scenario) mustRecover() bool {
	return s.suite != goOnEtcd && !(s.fault.isSilent() && s.route == allEndpoints)
}

// gRPC pings at most every 10 s, which is too late for a session of 10 s.
func (s scenario) mustKeepSessions() bool {
	return s.mustRecover() && !(s.route == keepAlive && s.fault == frozen)
}

// The times in which new calls should succeed again, and watches catch up.
const callsGoal, watchesGoal = 2 * time.Second, 6 * time.Second

func (s scenario) hasGoals() bool {
	return s.mustRecover() && s.route != keepAlive && !s.fault.isBrief()
}
