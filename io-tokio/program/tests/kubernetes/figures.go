package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"go.etcd.io/etcd/client/v3"
)

// A usage is what a member needed, with all its processes so far.
type usage struct {
	processor time.Duration
	// Bytes.
	memoryMax, memory, database int64
}

// measure is called once for each process of a member, before it ends.
func (u *usage) measure(m *member) {
	folder := fmt.Sprintf("/proc/%d/", m.process.command.Process.Pid)
	// The name, in parentheses, may have spaces. Linux counts in hundredths of a second.
	stat, _ := os.ReadFile(folder + "stat")
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	if len(fields) > 12 {
		user, _ := strconv.Atoi(fields[11])
		system, _ := strconv.Atoi(fields[12])
		u.processor += time.Duration(user+system) * 10 * time.Millisecond
	}
	status, _ := os.ReadFile(folder + "status")
	for line := range strings.Lines(string(status)) {
		name, value, _ := strings.Cut(line, ":")
		kib, _ := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(value), " kB"), 10, 64)
		switch name {
		case "VmHWM":
			u.memoryMax = max(u.memoryMax, kib<<10)
		case "VmRSS":
			u.memory = kib << 10
		}
	}
}

// A probe writes ten times a second, and knows the longest time between two accepted writes.
type probe struct {
	mutex   sync.Mutex
	last    time.Time
	longest time.Duration
}

// run returns when all its writes have ended.
func (p *probe) run(ctx context.Context, client *clientv3.Client) {
	const every, limit = 100 * time.Millisecond, 10 * time.Second
	p.last = time.Now()
	var writes sync.WaitGroup
	defer writes.Wait()
	for ctx.Err() == nil {
		writes.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			if _, err := client.Put(ctx, "probe", ""); err == nil {
				p.note(time.Now())
			}
		})
		pause(ctx, every)
	}
}

func (p *probe) note(accepted time.Time) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.longest = max(p.longest, accepted.Sub(p.last))
	p.last = accepted
}

// The figures of one run.
type figures struct {
	server          string
	duration        time.Duration
	writes          int64
	changes         int
	withoutWriteMax time.Duration
	members         []usage
}

func (f *figures) each(show func(usage) string) string {
	var shown []string
	for _, member := range f.members {
		shown = append(shown, show(member))
	}
	return strings.Join(shown, "  ")
}

func megabytes(bytes int64) string {
	return fmt.Sprint((bytes + 500_000) / 1_000_000)
}

// printFigures prints a column for each run.
func printFigures(runs []*figures) {
	rows := []struct {
		name string
		show func(*figures) string
	}{
		{"", func(f *figures) string { return f.server }},
		{"duration", func(f *figures) string { return f.duration.Round(time.Second).String() }},
		{"writes", func(f *figures) string { return fmt.Sprint(f.writes) }},
		{"changes seen by all watchers", func(f *figures) string { return fmt.Sprint(f.changes) }},
		{"longest time without an accepted write", func(f *figures) string {
			return f.withoutWriteMax.Round(10 * time.Millisecond).String()
		}},
		{"processor seconds of members a, b, c", func(f *figures) string {
			return f.each(func(u usage) string { return fmt.Sprintf("%.0f", u.processor.Seconds()) })
		}},
		{"peak memory, MB", func(f *figures) string {
			return f.each(func(u usage) string { return megabytes(u.memoryMax) })
		}},
		{"memory at the end, MB", func(f *figures) string {
			return f.each(func(u usage) string { return megabytes(u.memory) })
		}},
		{"database, MB", func(f *figures) string {
			return f.each(func(u usage) string { return megabytes(u.database) })
		}},
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 4, ' ', 0)
	defer table.Flush()
	fmt.Println()
	for _, row := range rows {
		fmt.Fprint(table, row.name)
		for _, run := range runs {
			fmt.Fprint(table, "\t", row.show(run))
		}
		fmt.Fprintln(table)
	}
}
