// The sweep looks for harm from faults that end. It runs a sample of stories (sample.go) on
// Quorate, and compares what goes wrong in one (story.go) with two references: etcd, and Quorate
// with --send-clients-away=false.

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// A finding is a check that has failed for a client library.
type finding struct {
	Library, Check, Problem string
	// The library may have caused the problem, by repeating a write of its own accord.
	IsOwnRepeat bool
	// The references in which the same check has passed.
	RightOn []suite
}

// The gateway cannot know what a silent machine has executed, and must move its clients anyway.
func (f finding) isAllowed(s scenario) bool {
	return f.IsOwnRepeat && s.route == gateway && s.fault.isSilent()
}

func (f finding) isHarm(s scenario) bool { return len(f.RightOn) > 0 && !f.isAllowed(s) }

func runAndCompare(ctx context.Context, s scenario) outcome {
	return compare(s, func(s scenario) outcome { return startSandbox(ctx, s) })
}

func compare(s scenario, run func(scenario) outcome) outcome {
	result := run(s)
	if len(result.Findings) == 0 {
		return result
	}
	for _, reference := range []suite{goOnEtcd, keepingClients} {
		variant := s
		variant.suite = reference
		result.addReference(reference, run(variant))
	}
	for _, f := range result.Findings {
		if f.isHarm(s) {
			result.fail("harm to %s: %s", f.Library, f.Problem)
		}
	}
	return result
}

func (o *outcome) addReference(name suite, reference outcome) {
	// A reference that could not run has no findings, but is not right.
	if len(reference.Failures) > 0 {
		o.fail("%s: %s", name, strings.Join(reference.Failures, "; "))
		return
	}
	for i, f := range o.Findings {
		isSame := func(it finding) bool { return it.Library == f.Library && it.Check == f.Check }
		if !slices.ContainsFunc(reference.Findings, isSame) {
			o.Findings[i].RightOn = append(f.RightOn, name)
		}
	}
}

func printFindings(selected []scenario, outcomes []outcome) {
	fmt.Println("| Story | Client | Finding | Right on | Verdict |")
	fmt.Println(strings.Repeat("|---", 5) + "|")
	for i, s := range selected {
		o, harms := outcomes[i], 0
		for _, f := range o.Findings {
			verdict := "no reference is right"
			if f.isHarm(s) {
				verdict = "HARM"
				harms++
			} else if f.isAllowed(s) {
				verdict = "allowed: the library repeats writes"
			}
			fmt.Printf("| %s | %s | %s | %s | %s |\n",
				s.name(), f.Library, f.Problem, strings.Trim(fmt.Sprint(f.RightOn), "[]"), verdict)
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
