// The faults. All are real, so both programs get the same ones.

package main

import (
	"context"
	"errors"
	"slices"
	"time"
)

type fault string

const (
	noFault      fault = "latency"
	killed       fault = "killed"
	cut          fault = "cut"
	hungDisk     fault = "hung-disk"
	fullDisk     fault = "full-disk"
	vanished     fault = "vanished"
	frozen       fault = "frozen"
	spareReturns fault = "spare-returns"
	allReplaced  fault = "all-replaced"
	briefCut     fault = "cut-for-3s"
	briefSplit   fault = "all-cut-for-3s"
	inboundCut   fault = "inbound-cut"
	allCut       fault = "all-cut"
	lowDisk      fault = "low-disk"
)

// The faults that can end.
var shortFaults = map[fault]struct{ begin, end func(*machine) error }{
	cut:        {(*machine).cutFromPeers, (*machine).reconnect},
	inboundCut: {(*machine).cutInbound, (*machine).reconnect},
	allCut:     {(*machine).cutFromPeers, (*machine).reconnect},
	hungDisk:   {(*machine).hangDisk, (*machine).thawDisk},
	lowDisk:    {(*machine).lowerDisk, (*machine).freeDisk},
	frozen:     {(*machine).freeze, (*machine).resume},
	vanished:   {(*machine).unplug, (*machine).plugIn},
}

func (f fault) isSilent() bool  { return f == vanished || f == frozen }
func (f fault) isBrief() bool   { return f == briefCut || f == briefSplit }
func (f fault) hasSpares() bool { return f == spareReturns || f == allReplaced }
func (f fault) isLasting() bool { return !f.isBrief() && f != spareReturns }

func (t *trial) inject(ctx context.Context) error {
	switch t.fault {
	case killed:
		return t.timed(t.victim.command.Process.Kill)
	case cut:
		return t.timed(t.victim.cutFromPeers)
	case hungDisk:
		return t.timed(t.victim.hangDisk)
	case fullDisk:
		return t.timed(t.victim.fillDisk)
	case vanished:
		return t.timed(t.victim.vanish)
	case frozen:
		return t.timed(t.victim.freeze)
	case briefCut:
		return t.timed(func() error { return cutBriefly(ctx, t.victim) })
	case briefSplit:
		return t.timed(func() error { return cutBriefly(ctx, t.voters...) })
	case spareReturns:
		if err := t.replace(ctx, t.victim, t.victim.command.Process.Kill); err != nil {
			return err
		}
		return t.timed(func() error { return t.startSpare(ctx, t.victim) })
	case allReplaced:
		for _, m := range slices.Insert(t.votersExcept(t.victim), 0, t.victim) {
			if err := t.replace(ctx, m, func() error { return t.timed(m.vanish) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// Runs an action from whose beginning the time to recovery counts.
func (t *trial) timed(action func() error) error {
	t.faults = append(t.faults, time.Now())
	return action()
}

func cutBriefly(ctx context.Context, machines ...*machine) error {
	return errors.Join(onEach(machines, (*machine).cutFromPeers), sleep(ctx, 3*time.Second),
		onEach(machines, (*machine).reconnect))
}

func onEach(machines []*machine, action func(*machine) error) (err error) {
	for _, m := range machines {
		err = errors.Join(err, action(m))
	}
	return err
}

// Starts a spare, stops a voter, and waits until the spare has taken its place.
func (t *trial) replace(ctx context.Context, old *machine, stop func() error) error {
	spare, err := t.createMachine()
	if err != nil {
		return err
	}
	if err := t.startSpare(ctx, spare); err != nil {
		return err
	}
	if err := stop(); err != nil {
		return err
	}
	t.voters = append(t.votersExcept(old), spare)
	return t.waitUntilVoter(ctx, spare)
}

// A fault without effect would pass every other check.
func (t *trial) checkFaultHadEffect(ctx context.Context) error {
	if t.fault.isLasting() && t.victim.writesWithin(ctx, time.Second) {
		return errors.New("the victim still writes")
	}
	return nil
}

func (m *machine) writesWithin(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := m.admin.Put(ctx, "probe", "")
	return err == nil
}
