// Kills, upgrades and retires the members of the long run.

package main

import (
	"context"
	"fmt"
	"log"
	"strings"
	"syscall"
	"time"
)

const (
	roundsPerFault = 3
	// A member outlives many restarts, so that files that each restart leaves behind add up.
	faultsPerRetirement = 11
	// This is long enough for the others to elect a leader, and to write without the member.
	downTime = 5 * time.Second
)

// Returns nil for a round without a fault.
func (r *longRun) faultOfRound(round int) func(context.Context) error {
	// These two go first, because the rest of the run must measure the new program.
	for _, m := range []*machine{r.steadyFollower, r.steadyLeader} {
		if m.program != "" {
			return func(ctx context.Context) error { return r.restart(ctx, m) }
		}
	}
	if round%roundsPerFault != roundsPerFault-1 {
		return nil
	}
	number := round / roundsPerFault
	inject := r.kill
	switch {
	case number%faultsPerRetirement == 2:
		inject = r.retire
	case number%2 == 1:
		inject = r.restart
	}
	// Kills and restarts take turns, so the role changes only with every second fault.
	wanted := []role{leader, follower}[number/2%2]
	return func(ctx context.Context) error {
		if err := r.setRole(ctx, r.victim, wanted); err != nil {
			return err
		}
		log.Printf("%s is a %s", r.victim.member(), wanted)
		return inject(ctx, r.victim)
	}
}

func (r *longRun) kill(ctx context.Context, m *machine) error {
	log.Printf("%s is killed", m.member())
	return r.stopAndStart(ctx, m, syscall.SIGKILL, kills)
}

// The member stops gracefully. If it ran the older program, this is its upgrade.
func (r *longRun) restart(ctx context.Context, m *machine) error {
	if m.program == "" {
		log.Printf("%s is restarted", m.member())
		return r.stopAndStart(ctx, m, syscall.SIGTERM, restarts)
	}
	log.Printf("%s is upgraded", m.member())
	m.program = ""
	return r.stopAndStart(ctx, m, syscall.SIGTERM, upgrades)
}

func (r *longRun) stopAndStart(
	ctx context.Context, m *machine, signal syscall.Signal, kind countKind,
) error {
	if err := r.processes[m].stop(ctx, signal); err != nil {
		return err
	}
	if err := sleep(ctx, downTime); err != nil {
		return err
	}
	if err := r.start(m); err != nil {
		return err
	}
	r.supervise(m)
	r.counts.add(kind, 1)
	return r.waitUntilVoter(ctx, m)
}

// The standby machine takes the member's place. The old machine is emptied, and stands by in turn.
func (r *longRun) retire(ctx context.Context, old *machine) error {
	successor := r.standby
	// A retired name cannot join again.
	successor.memberName = fmt.Sprint(successor.name, "-", r.counts.get(retirements)+1)
	log.Printf("%s is retired, and %s replaces it", old.member(), successor.member())
	if err := r.startSpare(ctx, successor); err != nil {
		return err
	}
	r.supervise(successor)
	if err := r.runTool(ctx, "ctl", "cluster", "retire", old.member()); err != nil {
		return err
	}
	if err := r.processes[old].stop(ctx, syscall.SIGTERM); err != nil {
		return err
	}
	if err := shell("rm -r %s/*", old.disk()); err != nil {
		return err
	}
	old.program = ""
	r.voters = append(r.votersExcept(old), successor)
	r.victim, r.standby = successor, old
	r.counts.add(retirements, 1)
	return r.waitUntilVoter(ctx, successor)
}

// Runs a command of Quorate that connects to the cluster.
func (r *longRun) runTool(ctx context.Context, arguments ...string) error {
	return runQuorate(ctx, append(arguments, "--secret-file="+secretFile,
		"--endpoints="+strings.Join(r.voterEndpoints(), ","))...)
}
