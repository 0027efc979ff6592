package main

import (
	"fmt"
	"sync"
)

// A change is what a watcher saw of one write to one key.
type change struct {
	revision int64
	key      string
	kind     string
	// Number of writes since the key was created. 0 for deletions.
	version int64
}

func (c change) String() string {
	return fmt.Sprintf("%s of %s at revision %d", c.kind, c.key, c.revision)
}

// A history is everything that one watcher saw, in the order in which it arrived.
type history struct {
	name string

	mutex   sync.Mutex
	changes []change
}

func (h *history) add(changes ...change) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	h.changes = append(h.changes, changes...)
}

func (h *history) all() []change {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	return h.changes[:len(h.changes):len(h.changes)]
}

// since returns the changes from a revision on.
func since(changes []change, revision int64) []change {
	for number, one := range changes {
		if one.revision >= revision {
			return changes[number:]
		}
	}
	return nil
}

// checkComplete finds missing, repeated and reordered changes: revisions follow each other from the
// first to the last of the cluster, and so do the versions of each key.
func checkComplete(changes []change, last int64) error {
	versions := map[string]int64{}
	previous := change{revision: 1, kind: "start"}
	for _, one := range changes {
		if one.revision != previous.revision && one.revision != previous.revision+1 {
			return fmt.Errorf("revision %d is missing: the %v came after the %v",
				previous.revision+1, one, previous)
		}
		wanted := versions[one.key] + 1
		if one.kind == deletion {
			wanted = 0
		}
		if one.version != wanted || one.kind == deletion && versions[one.key] == 0 {
			return fmt.Errorf("the %v came when the version seen last was %d", one, versions[one.key])
		}
		versions[one.key] = one.version
		previous = one
	}
	if previous.revision != last {
		return fmt.Errorf("revisions %d to %d are missing", previous.revision+1, last)
	}
	return nil
}

// checkEqual names the first difference.
func checkEqual(seen, wanted []change) error {
	for number, one := range wanted {
		if number == len(seen) {
			return fmt.Errorf("the last %d changes are missing, first the %v", len(wanted)-number, one)
		}
		if seen[number] != one {
			return fmt.Errorf("the %v is missing, instead came the %v", one, seen[number])
		}
	}
	if len(seen) > len(wanted) {
		return fmt.Errorf("the %v should not have come", seen[len(wanted)])
	}
	return nil
}
