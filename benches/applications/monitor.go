// Measures the members and the backup throughout the long run.

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

const (
	sampleInterval = 2 * time.Second
	mebibyte       = 1 << 20
	// The length to which the store preallocates a journal. It begins the next one at about this size.
	journalBytes = 64 * mebibyte
)

var (
	memory        = metric{name: "memory", unit: "MiB", riseMax: 2}
	openFiles     = metric{name: "open files", unit: "files", riseMax: 2}
	diskSpace     = metric{name: "disk space", unit: "MiB", riseMax: 4}
	medianLatency = metric{name: "median latency", unit: "ms", riseMax: 0.5, relativeRiseMax: 0.25}
	tailLatency   = metric{name: "p99 latency", unit: "ms", riseMax: 10, relativeRiseMax: 0.5}

	allMetrics = []metric{memory, openFiles, diskSpace, medianLatency, tailLatency}
)

type monitor struct {
	began time.Time

	mutex  sync.Mutex
	series []*series
	byKey  map[seriesKey]*series
}

type seriesKey struct {
	metric metric
	source string
	// Tells the series of one source apart: the process or member that is measured.
	instance any
}

func newMonitor() *monitor {
	return &monitor{began: time.Now(), byKey: map[seriesKey]*series{}}
}

func (m *monitor) record(key seriesKey, value float64) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	s := m.byKey[key]
	if s == nil {
		s = &series{metric: key.metric, source: key.source}
		m.byKey[key] = s
		m.series = append(m.series, s)
	}
	s.points = append(s.points, point{time.Since(m.began), value})
}

func (m *monitor) sampleProcess(p *process) error {
	folder := fmt.Sprint("/proc/", p.command.Process.Pid)
	status, statusErr := os.ReadFile(folder + "/status")
	files, filesErr := os.ReadDir(folder + "/fd")
	disk, diskErr := folderBytes(p.disk)
	if err := errors.Join(statusErr, filesErr, diskErr); err != nil {
		return err
	}
	// The program's own pages are left out, because the kernel loads and drops them as it likes.
	var kibibytes float64
	for _, field := range []string{"RssAnon:", "VmSwap:"} {
		var value float64
		_, rest, _ := strings.Cut(string(status), field)
		if _, err := fmt.Sscan(rest, &value); err != nil {
			return fmt.Errorf("reading %s of %s: %w", field, p.machine, err)
		}
		kibibytes += value
	}
	m.record(seriesKey{memory, p.machine, p}, kibibytes/1024)
	m.record(seriesKey{openFiles, p.machine, p}, float64(len(files)))
	m.record(seriesKey{diskSpace, p.machine, p.member}, float64(disk)/mebibyte)
	return nil
}

func (m *monitor) sampleBackup(context.Context) error {
	size, err := folderBytes(backupFolder)
	m.record(seriesKey{metric: diskSpace, source: "backup"}, float64(size)/mebibyte)
	return err
}

// Records the latency of successful calls of one kind. There must be at least one.
func (m *monitor) recordLatency(source string, times []time.Duration) {
	milliseconds := func(percent int) float64 { return percentile(times, percent).Seconds() * 1000 }
	m.record(seriesKey{metric: medianLatency, source: source}, milliseconds(50))
	m.record(seriesKey{metric: tailLatency, source: source}, milliseconds(99))
}

// Adds up the lengths of files, not their blocks: a preallocated file that fills is no growth.
func folderBytes(folder string) (sum int64, err error) {
	err = filepath.Walk(folder, func(_ string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			// The member has just removed it.
			return nil
		}
		if err == nil && !info.IsDir() {
			sum += reservedBytes(info)
		}
		return err
	})
	return sum, err
}

// A start of the member cuts off the unused part of the store's journal, which then takes minutes
// to fill again. So a journal always counts in full, and only a further one is growth.
func reservedBytes(file fs.FileInfo) int64 {
	if filepath.Ext(file.Name()) == ".jnl" {
		return max(file.Size(), journalBytes)
	}
	return file.Size()
}

// Repeats an action until it fails or the context ends.
func every(ctx context.Context, interval time.Duration, action func(context.Context) error) error {
	for ticks := time.Tick(interval); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-ticks:
			if err := action(ctx); err != nil && ctx.Err() == nil {
				return err
			}
		}
	}
}
