// The client libraries of the sweep, and what an application does with each. All keep their
// default settings, and calls have no deadlines.

package main

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// The programs in other languages have the same values.
const (
	lockTTL = 5 * time.Second
	// An increment waits for this long between its read and its write.
	thinkTime = 300 * time.Millisecond
	// An application waits for this long after a failed call.
	retryPause = 100 * time.Millisecond
)

var (
	//go:embed node/application.js
	nodeApplication string
	//go:embed python/application.py
	pythonApplication string
)

// An application is one client of a library, with its own connections.
type application interface {
	get(ctx context.Context, key string) (member uint64, err error)
	put(ctx context.Context, key, value string) error
	// Adds 1 in a transaction, and begins again after a conflict.
	increment(ctx context.Context, key string) error
	// Takes a lock, whose key begins with the name, and keeps it alive.
	lock(ctx context.Context, name string) error
	unlock(ctx context.Context, name string) error
	// Opens the application's only watch.
	watch(ctx context.Context, key string) (member uint64, err error)
	// Waits for the first event of that watch, and fails if the library has given the watch up.
	awaitEvent(ctx context.Context) error
}

type library struct {
	name string
	open func(context.Context) (application, error)
	// Whether the library by itself repeats a write after a broken connection.
	repeatsWrites bool
	// Whether it renews all leases in one stream, which may be at another member than its calls.
	sharesRenewals bool
}

func (s *story) startLibraries(abort func(error)) ([]library, error) {
	node := exec.Command("node", "-e", nodeApplication)
	node.Env = append(os.Environ(), "NODE_PATH="+filepath.Join(*nodePath, "node_modules"))
	// These options save processor time in a short run.
	java := exec.Command("java", "-XX:TieredStopAtLevel=1", "-Xshare:auto", "-XX:+UseSerialGC",
		"-XX:-UsePerfData", "-cp", *javaPath+":"+*javaPath+"/*", "Application")
	libraries := []library{{name: "Go", open: s.openGo}, {name: "JSON", open: s.openJSON}}
	for _, it := range []struct {
		library
		command *exec.Cmd
	}{
		{library{name: "Node", repeatsWrites: true}, node},
		{library{name: "jetcd", sharesRenewals: true}, java},
		{library{name: "Python"}, exec.Command(*pythonPath, "-c", pythonApplication)},
	} {
		endpoints := strings.Join(s.endpoints(), ",")
		it.command.Args = append(it.command.Args, endpoints, s.password)
		p, err := startProgram(it.name, it.command, abort)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", it.name, err)
		}
		it.open = p.open
		libraries = append(libraries, it.library)
	}
	return libraries, nil
}
