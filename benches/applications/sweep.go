// The sweep looks for harm from faults that end. It runs a sample of stories (sample.go) on
// Quorate, and compares what goes wrong in one (story.go) with two references: etcd, and Quorate
// with --send-clients-away=false.

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Clients choose their members at random, and a fault hits their calls at random moments. So a
// story has rounds, and a reference counts as right only while it is right in each of them.
const (
	// One finding on Quorate is harm if a reference is right in so many rounds. A sweep has dozens
	// of findings that all variants have now and then, and a dozen rounds would often miss one.
	roundsMax = 60
	// Quorate takes part in so many of these rounds.
	quorateRoundsMax = 12
	// The rounds end early if Quorate has had the finding again in so many of them.
	recurrencesForHarm = 4
)

var references = []suite{goOnEtcd, keepingClients}

// A finding is a check that has failed for a client library.
type finding struct {
	Library, Check, Problem string
	// The library may have caused the problem, by repeating a write of its own accord.
	IsOwnRepeat bool
	// The references in which the same check has passed in all rounds.
	RightOn []suite
	Rounds  int
	// The later rounds in which the check has failed on Quorate again.
	Recurrences int
}

// The gateway cannot know what a silent machine has executed, and must move its clients anyway.
func (f finding) isAllowed(s scenario) bool {
	return f.IsOwnRepeat && s.route == gateway && s.fault.isSilent()
}

func (f finding) isHarm(s scenario) bool { return len(f.RightOn) > 0 && !f.isAllowed(s) }

func (f finding) needsRound(s scenario) bool {
	return f.isHarm(s) && f.Rounds < roundsMax && f.Recurrences < recurrencesForHarm
}

func (o outcome) has(f finding) bool {
	return slices.ContainsFunc(o.Findings, func(it finding) bool { return it.Check == f.Check })
}

func runAndCompare(ctx context.Context, s scenario) outcome {
	return compare(s, func(s scenario) outcome {
		result := startSandbox(ctx, s)
		if len(result.Findings) == 0 {
			return result
		}
		if err := keepLogs(filepath.Join(*logsPath, s.name())); err != nil {
			result.fail("keeping the logs: %v", err)
		}
		return result
	})
}

// The next round writes to the same folder, and may not have the finding.
func keepLogs(folder string) error {
	kept := folder + "-finding"
	return errors.Join(os.RemoveAll(kept), os.Rename(folder, kept))
}

func compare(s scenario, run func(scenario) outcome) outcome {
	result := run(s)
	for i := range result.Findings {
		result.Findings[i].RightOn = slices.Clone(references)
	}
	runOn := func(name suite) outcome {
		variant := s
		variant.suite = name
		return run(variant)
	}
	for open := result.undecided(s); len(open) > 0; open = result.undecided(s) {
		// A variant that could not run has no findings, but is not right.
		if err := playRound(open, runOn); err != nil {
			result.fail("%v", err)
			return result
		}
		for _, f := range result.undecided(s) {
			log.Printf("%s: %s: %q is not decided after round %d of %d; never seen on %v",
				s.name(), f.Library, f.Problem, f.Rounds, roundsMax, f.RightOn)
		}
	}
	for _, f := range result.Findings {
		if f.isHarm(s) {
			result.fail("harm to %s: %s", f.Library, f.Problem)
		}
	}
	return result
}

func (o outcome) undecided(s scenario) (open []*finding) {
	for i, f := range o.Findings {
		if f.needsRound(s) {
			open = append(open, &o.Findings[i])
		}
	}
	return open
}

// Runs the variants that can still change the verdict on one of these findings.
func playRound(open []*finding, runOn func(suite) outcome) error {
	for _, name := range append(slices.Clone(references), goOnQuorate) {
		if !slices.ContainsFunc(open, func(f *finding) bool { return f.dependsOn(name) }) {
			continue
		}
		variant := runOn(name)
		if len(variant.Failures) > 0 {
			return fmt.Errorf("%s: %s", name, strings.Join(variant.Failures, "; "))
		}
		for _, f := range open {
			f.learn(name, variant)
		}
	}
	for _, f := range open {
		f.Rounds++
	}
	return nil
}

func (f finding) dependsOn(name suite) bool {
	if name == goOnQuorate {
		// The run that has made the finding is that of the first round.
		return f.Rounds > 0 && f.Rounds < quorateRoundsMax && len(f.RightOn) > 0
	}
	return slices.Contains(f.RightOn, name)
}

func (f *finding) learn(name suite, variant outcome) {
	switch {
	case !variant.has(*f):
	case name == goOnQuorate:
		f.Recurrences++
	default:
		f.RightOn = slices.DeleteFunc(f.RightOn, func(it suite) bool { return it == name })
	}
}

func printFindings(selected []scenario, outcomes []outcome) {
	fmt.Println("| Story | Client | Finding | Rounds | Verdict |")
	fmt.Println(strings.Repeat("|---", 5) + "|")
	for i, s := range selected {
		o, harms := outcomes[i], 0
		for _, f := range o.Findings {
			verdict := "both references have it, too"
			switch {
			case f.needsRound(s):
				verdict = "not decided"
			case f.isHarm(s):
				verdict = fmt.Sprintf("HARM: %d times on Quorate, never on %v",
					1+f.Recurrences, f.RightOn)
				harms++
			case f.isAllowed(s):
				verdict = "allowed: the library repeats writes"
			}
			fmt.Printf("| %s | %s | %s | %d | %s |\n",
				s.name(), f.Library, f.Problem, f.Rounds, verdict)
		}
		switch {
		case len(o.Failures) > harms:
			fmt.Printf("| %s | all | | | COULD NOT RUN, or not be compared |\n", s.name())
		case o.Note != "":
			fmt.Printf("| %s | all | %s | | NO EFFECT |\n", s.name(), o.Note)
		case len(o.Findings) == 0:
			fmt.Printf("| %s | all | none | | right |\n", s.name())
		}
	}
}
