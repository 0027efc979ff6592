package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestJournalThatFillsIsNoGrowthButAFurtherFileIs(t *testing.T) {
	folder := t.TempDir()
	for _, step := range []struct {
		file           string
		length, wanted int64
	}{
		{"0.jnl", 1, journalBytes},
		{"0.jnl", 60 * mebibyte, journalBytes},
		{"0.jnl", journalBytes + 5, journalBytes + 5},
		{"1.jnl", 1, 2*journalBytes + 5},
		{"segment", 2, 2*journalBytes + 7},
	} {
		path := filepath.Join(folder, step.file)
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(path, step.length); err != nil {
			t.Fatal(err)
		}
		if got, err := folderBytes(folder); got != step.wanted || err != nil {
			t.Errorf("after %+v, the folder has %d bytes: %v", step, got, err)
		}
	}
}
