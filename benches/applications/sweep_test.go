package main

import (
	"slices"
	"strings"
	"testing"
)

func TestSampleCoversAllPairsOfChoices(t *testing.T) {
	sample := sampleStories()
	choices := map[[2]string]bool{}
	for _, s := range sample {
		for _, a := range s.choices() {
			for _, b := range s.choices() {
				choices[[2]string{a, b}] = true
			}
		}
	}
	for _, s := range allStories(goOnQuorate) {
		for _, a := range s.choices() {
			for _, b := range s.choices() {
				if !choices[[2]string{a, b}] {
					t.Fatalf("no story has %s and %s", a, b)
				}
			}
		}
	}
}

func TestSampleIsSmallAndRepeatableAndHasTheRegressions(t *testing.T) {
	sample := sampleStories()
	if len(sample) > 50 || !slices.Equal(sample, sampleStories()) {
		t.Errorf("the sample has %d stories, or changes", len(sample))
	}
	for _, s := range regressions {
		if !slices.Contains(sample, s) {
			t.Errorf("%s is missing", s.name())
		}
	}
}

func TestFindingIsHarmOnlyIfAReferenceIsRight(t *testing.T) {
	found := func(f finding) outcome { return outcome{Findings: []finding{f}} }
	right, broken := outcome{}, outcome{Failures: []string{"could not run"}}
	ended := found(finding{Check: "watch", Problem: "ended"})
	silent := found(finding{Check: "watch", Problem: "silent"})
	twice := found(finding{Check: "counter", Problem: "twice", IsOwnRepeat: true})
	for name, test := range map[string]struct {
		route                  route
		fault                  fault
		quorate, etcd, keeping outcome
		expected               string
	}{
		"no finding":             {gateway, cut, right, broken, broken, ""},
		"etcd is right":          {gateway, cut, ended, right, ended, "harm"},
		"keeping is right":       {gateway, cut, ended, ended, right, "harm"},
		"none is right":          {gateway, cut, ended, silent, ended, ""},
		"another check fails":    {gateway, cut, ended, twice, twice, "harm"},
		"story cannot run":       {gateway, cut, broken, right, right, "could not run"},
		"reference cannot run":   {gateway, cut, ended, broken, ended, "etcd: could not run"},
		"repeat, silent machine": {gateway, frozen, twice, right, right, ""},
		"repeat, cut":            {gateway, cut, twice, right, right, "harm"},
		"repeat, no gateway":     {haproxy, frozen, twice, right, right, "harm"},
		"watch, silent machine":  {gateway, frozen, ended, right, right, "harm"},
	} {
		outcomes := map[suite]outcome{
			goOnQuorate: test.quorate, goOnEtcd: test.etcd, keepingClients: test.keeping,
		}
		story := scenario{suite: goOnQuorate, route: test.route, fault: test.fault}
		result := compare(story, func(s scenario) outcome {
			o := outcomes[s.suite]
			o.Findings = slices.Clone(o.Findings)
			return o
		})
		expectProblem(t, name, strings.Join(result.Failures, "; "), test.expected)
	}
}

// Each variant has a letter for each of its runs: x for the finding, and a dot if it is right.
func TestChanceIsToldFromHarm(t *testing.T) {
	right := func(rounds int) string { return strings.Repeat(".", rounds) }
	for name, test := range map[string]struct{ quorate, etcd, keeping, expected string }{
		"all have it at times":       {"x.x...", "......x", ".x", ""},
		"all have it rarely":         {"x" + right(11), right(59) + "x", "x", ""},
		"only Quorate has it, once":  {"x" + right(11), right(60), "x", "harm"},
		"Quorate has it every time":  {"xxxxx", "x", ".....", "harm"},
		"Quorate has it often":       {"x.x.xx.x", "x", right(8), "harm"},
		"all have it nearly always":  {"x", ".x", "x", ""},
		"it is not steady after all": {"xxxx" + right(7), right(11) + "x", "x", ""},
	} {
		runs := map[suite]string{
			goOnQuorate: test.quorate, goOnEtcd: test.etcd, keepingClients: test.keeping,
		}
		result := compare(scenario{suite: goOnQuorate}, func(s scenario) (o outcome) {
			if runs[s.suite][0] == 'x' {
				o.Findings = []finding{{Check: "watch"}}
			}
			runs[s.suite] = runs[s.suite][1:]
			return o
		})
		expectProblem(t, name, strings.Join(result.Failures, "; "), test.expected)
		if left := runs[goOnQuorate] + runs[goOnEtcd] + runs[keepingClients]; left != "" {
			t.Errorf("%s: the runs %q are left out", name, left)
		}
	}
}

// The second number was put twice, and the last one is not acknowledged.
func TestSequenceCheckFindsEachViolation(t *testing.T) {
	s := sequence{attempts: []int{1, 2, 1, 1}, acknowledged: 3}
	for name, test := range map[string]struct {
		committed []int
		expected  string
	}{
		"sound":             {[]int{0, 1, 2}, ""},
		"failed puts count": {[]int{0, 1, 1, 2, 3}, ""},
		"lost":              {[]int{0, 1, 1}, "an acknowledged write is lost"},
		"comes back":        {[]int{0, 1, 2, 1}, "an old write"},
		"repeated":          {[]int{0, 1, 2, 2}, "one call has written twice"},
	} {
		problem, _ := s.check(test.committed)
		expectProblem(t, name, problem, test.expected)
	}
	problem, _ := sequence{}.check(nil)
	expectProblem(t, "empty", problem, "no write")
}

func TestCounterIsBetweenAcknowledgedAndAllCalls(t *testing.T) {
	c := counter{calls: 5, acknowledged: 4}
	for value, expected := range map[int]string{3: "4 acknowledged", 4: "", 5: "", 6: "5 incr"} {
		problem, _ := c.checkValue(value)
		expectProblem(t, "counter", problem, expected)
	}
}

func expectProblem(t *testing.T, name, got, prefix string) {
	t.Helper()
	if !strings.HasPrefix(got, prefix) || prefix == "" && got != "" {
		t.Errorf("%s: got %q, expected %q", name, got, prefix)
	}
}
