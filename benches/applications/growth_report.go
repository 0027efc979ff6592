// Applies the rule of growth.go to all series of a run.

package main

import (
	"fmt"
	"strings"
	"time"
)

// Returns a table of baselines. A metric fails if a series grows, or if none is long enough.
func checkGrowth(metrics []metric, all []*series) (table string, failures []string) {
	rows := []string{"| Metric | Of | Minutes | Baselines | Result |", "|---|---|---|---|---|"}
	tooShort := 0
	var unchecked []string
	for _, m := range metrics {
		isChecked := false
		for _, s := range all {
			if s.metric != m {
				continue
			}
			b := s.baselines()
			if b == nil {
				tooShort++
				continue
			}
			isChecked = true
			values, result := fmt.Sprintf("%.1f, %.1f, %.1f %s", b[0], b[1], b[2], m.unit), "steady"
			if s.isGrowing() {
				result = "GROWS"
				failures = append(failures,
					fmt.Sprintf("growth in %s of %s: %s", m.name, s.source, values))
			}
			rows = append(rows, fmt.Sprintf("| %s | %s | %d | %s | %s |",
				m.name, s.source, s.span()/time.Minute, values, result))
		}
		if !isChecked {
			unchecked = append(unchecked, m.name)
		}
	}
	if len(unchecked) > 0 {
		failures = append(failures, fmt.Sprintf("the run is too short to check growth in %s: "+
			"no series lasts %v", strings.Join(unchecked, ", "), seriesTimeMin))
	}
	rows = append(rows, fmt.Sprintf("\n%d series are shorter than %v, and are only drawn.",
		tooShort, seriesTimeMin))
	return strings.Join(rows, "\n"), failures
}
