// Prints outcomes as Markdown.

package main

import (
	"fmt"
	"strings"
	"time"
)

type outcome struct {
	Rows     []row
	Findings []finding
	Note     string
	Failures []string
}

func (o *outcome) fail(format string, arguments ...any) {
	o.Failures = append(o.Failures, fmt.Sprintf(format, arguments...))
}

func (o outcome) summary() string {
	if len(o.Failures) > 0 {
		return "FAILED: " + strings.Join(o.Failures, "; ")
	}
	return "checks passed"
}

func printTable(selected []scenario, outcomes []outcome) {
	fmt.Println("| Scenario | Client | Last bad call began, s | ended, s | Last late event, s " +
		"| Failed calls | Ended watches | Lost sessions | Goal |")
	fmt.Println(strings.Repeat("|---", 9) + "|")
	for i, s := range selected {
		for _, r := range outcomes[i].Rows {
			fmt.Printf("| %s | %s | %s | %s | %s | %d of %d | %d | %d | %s |\n",
				s.name(), r.Client, seconds(r.Began), seconds(r.Ended), seconds(r.Watches),
				r.FailedCalls, r.Calls, r.EndedWatches, r.LostSessions,
				goals(s, r))
		}
	}
	printNotes(selected, outcomes)
}

func printNotes(_ []scenario, outcomes []outcome) {
	for _, o := range outcomes {
		if o.Note != "" {
			fmt.Printf("\n%s\n", o.Note)
		}
	}
}

func seconds(duration time.Duration) string {
	if duration == never {
		return "never"
	}
	return fmt.Sprintf("%.1f", duration.Seconds())
}

func goals(s scenario, r row) string {
	if !s.hasGoals() {
		return "none"
	}
	return "calls " + verdict(r.Began, callsGoal) + "; watches " + verdict(r.Watches, watchesGoal)
}

// A missed goal does not fail the run, because times depend on the machine.
func verdict(measured, goal time.Duration) string {
	if measured <= goal {
		return fmt.Sprint(goal, ", met")
	}
	return fmt.Sprint(goal, ", MISSED")
}
