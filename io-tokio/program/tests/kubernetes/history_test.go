package main

import (
	"slices"
	"strings"
	"testing"
)

var sound = []change{
	{2, "a", put, 1}, {3, "b", put, 1}, {4, "a", put, 2}, {5, "a", deletion, 0}, {5, "b", deletion, 0},
	{6, "a", put, 1},
}

func expect(t *testing.T, err error, wanted string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), wanted) {
		t.Errorf("expected %q, got: %v", wanted, err)
	}
}

func TestSoundHistories(t *testing.T) {
	if err := checkComplete(sound, 6); err != nil {
		t.Error(err)
	}
	if err := checkEqual(sound, slices.Clone(sound)); err != nil {
		t.Error(err)
	}
}

func TestMissingChanges(t *testing.T) {
	expect(t, checkComplete(sound, 8), "revisions 7 to 8 are missing")
	expect(t, checkComplete(sound[1:], 6), "revision 2 is missing")
	expect(t, checkComplete(slices.Delete(slices.Clone(sound), 2, 3), 6), "revision 4 is missing")
	// Another key was deleted at the same revision.
	missing := slices.Delete(slices.Clone(sound), 3, 4)
	expect(t, checkComplete(missing, 6), "the put of a at revision 6 came when")
	expect(t, checkEqual(missing, sound), "the deletion of a at revision 5 is missing")
	expect(t, checkEqual(sound[:4], sound), "the last 2 changes are missing")
}

func TestRepeatedChanges(t *testing.T) {
	repeated := slices.Insert(slices.Clone(sound), 3, sound[2])
	expect(t, checkComplete(repeated, 6), "came when the version seen last was 2")
	repeated = slices.Insert(slices.Clone(sound), 5, sound[3])
	expect(t, checkComplete(repeated, 6), "the deletion of a at revision 5")
	expect(t, checkEqual(append(slices.Clone(sound), sound[5]), sound), "should not have come")
}

func TestReorderedChanges(t *testing.T) {
	reordered := slices.Clone(sound)
	reordered[1], reordered[2] = reordered[2], reordered[1]
	expect(t, checkComplete(reordered, 6), "revision 3 is missing")
	expect(t, checkEqual(reordered, sound), "the put of b at revision 3 is missing")
}
