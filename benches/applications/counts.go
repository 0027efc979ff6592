// Counts what has really happened in the long run. A timer without effect would pass all other
// checks. What every member does is counted on one of them.

package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

type countKind string

const (
	checkedPuts  countKind = "checked puts"
	compactions  countKind = "compactions"
	bases        countKind = "backup bases"
	logSegments  countKind = "rotations of the Raft log"
	journals     countKind = "rotations of the store's journal"
	auditLogs    countKind = "rotations of the audit log"
	certificates countKind = "renewed certificates"
	kills        countKind = "kills"
	restarts     countKind = "graceful restarts"
	retirements  countKind = "retirements"
	upgrades     countKind = "upgrades"
)

type counts struct {
	mutex  sync.Mutex
	totals map[countKind]int
	// The last name or certificate that was seen of each kind that rotates.
	current map[countKind]string
}

func newCounts() *counts {
	return &counts{totals: map[countKind]int{}, current: map[countKind]string{}}
}

func (c *counts) add(kind countKind, number int) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.totals[kind] += number
}

func (c *counts) get(kind countKind) int {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return c.totals[kind]
}

// Counts a rotation if the value differs from the last one.
func (c *counts) observe(kind countKind, value string) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if last, isKnown := c.current[kind]; isKnown && last != value {
		c.totals[kind]++
	}
	c.current[kind] = value
}

func (c *counts) forget(kind countKind) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	delete(c.current, kind)
}

// Returns a table of the counts, and a failure for each kind that never happened.
func (c *counts) check(elapsed time.Duration) (table string, failures []string) {
	kinds := []countKind{
		checkedPuts, compactions, bases, logSegments, journals, auditLogs, certificates,
		kills, restarts, retirements,
	}
	if *olderPath != "" {
		kinds = append(kinds, upgrades)
	}
	table = "| Event | Count | In an hour |\n|---|---|---|"
	for _, kind := range kinds {
		count := c.get(kind)
		table += fmt.Sprintf("\n| %s | %d | %.0f |", kind, count, float64(count)/elapsed.Hours())
		if count == 0 {
			failures = append(failures, fmt.Sprint("the run had no ", kind))
		}
	}
	return table, failures
}

func (r *longRun) observeRotations(ctx context.Context) error {
	m := r.steadyLeader
	for kind, pattern := range map[countKind]string{
		logSegments: "/data/member/wal/*.wal",
		journals:    "/data/member/store/*/*.jnl",
		auditLogs:   "/audit-*.log",
	} {
		names, err := filepath.Glob(m.disk() + pattern)
		if err != nil {
			return err
		}
		newest := ""
		if len(names) > 0 {
			newest = slices.MaxFunc(names, compareNumberedNames)
		}
		r.counts.observe(kind, newest)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	connection, err := (&tls.Dialer{Config: r.tls}).DialContext(ctx, "tcp", m.endpoint())
	if err != nil {
		// The member is being upgraded. The certificate of its next start is no renewal.
		r.counts.forget(certificates)
		return nil
	}
	defer connection.Close()
	leaf := connection.(*tls.Conn).ConnectionState().PeerCertificates[0]
	r.counts.observe(certificates, string(leaf.Raw))
	return nil
}

// The numbers of journals have no leading zeros, so a longer name has the higher number.
func compareNumberedNames(a, b string) int {
	return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
}

func (r *longRun) countLogLines() error {
	for m := range r.processes {
		file, err := os.Open(logPath(m.name + ".log"))
		if err != nil {
			return err
		}
		defer file.Close()
		lines := bufio.NewScanner(file)
		for lines.Scan() {
			line := lines.Text()
			// Only the member that leads at that time writes a base.
			if strings.Contains(line, "the backup has a new base") {
				r.counts.add(bases, 1)
			}
			if m == r.steadyLeader && strings.Contains(line, "finished scheduled compaction") {
				r.counts.add(compactions, 1)
			}
		}
		if err := lines.Err(); err != nil {
			return err
		}
	}
	// The first base belongs to the start, and says nothing about the timer.
	r.counts.add(bases, -min(1, r.counts.get(bases)))
	return nil
}
