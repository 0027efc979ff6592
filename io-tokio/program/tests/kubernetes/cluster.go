package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	// Limit for a member to answer after its start.
	readyMax = 2 * time.Minute
	// Limit for a change of members.
	changeMax = time.Minute
	// Limit for one answer: etcd forgets a change that comes while nobody leads.
	answerMax = 10 * time.Second
)

// A cluster of three members, all on loopback.
type cluster struct {
	supervisor *supervisor
	members    []*member
	// Further flags of all members.
	flags []string
	// Connected to all members, as API servers are.
	client *clientv3.Client
}

type member struct {
	name, folder, url, peerURL string
	// Runs from its next start on.
	program string

	client  *clientv3.Client
	process *process
	usage   usage
}

func connect(urls ...string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints:            urls,
		DialTimeout:          5 * time.Second,
		DialKeepAliveTime:    5 * time.Second,
		DialKeepAliveTimeout: 5 * time.Second,
		Logger:               zap.NewNop(),
	})
}

func startCluster(
	ctx context.Context, s *supervisor, program string, flags ...string,
) (*cluster, error) {
	c := &cluster{supervisor: s, flags: flags}
	for _, name := range []string{"a", "b", "c"} {
		m := &member{
			name:    name,
			folder:  filepath.Join(s.folder, name+".data"),
			url:     fmt.Sprintf("http://127.0.0.1:%d", freePort()),
			peerURL: fmt.Sprintf("http://127.0.0.1:%d", freePort()),
			program: program,
		}
		var err error
		if m.client, err = connect(m.url); err != nil {
			return nil, err
		}
		c.members = append(c.members, m)
	}
	var err error
	if c.client, err = connect(c.urls()...); err != nil {
		return nil, err
	}
	return c, c.startAll(ctx)
}

func (c *cluster) startAll(ctx context.Context) error {
	for _, m := range c.members {
		if err := c.start(m, "new"); err != nil {
			return err
		}
	}
	for _, m := range c.members {
		if err := c.waitUntilReady(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) urls() []string {
	var urls []string
	for _, m := range c.members {
		urls = append(urls, m.url)
	}
	return urls
}

func (c *cluster) peers() string {
	var peers []string
	for _, peer := range c.members {
		peers = append(peers, peer.name+"="+peer.peerURL)
	}
	return strings.Join(peers, ",")
}

func (c *cluster) start(m *member, state string) error {
	var err error
	m.process, err = c.supervisor.start("member-"+m.name, m.program, append(slices.Clone(c.flags),
		"--name="+m.name,
		"--data-dir="+m.folder,
		"--listen-client-urls="+m.url,
		"--advertise-client-urls="+m.url,
		"--listen-peer-urls="+m.peerURL,
		"--initial-advertise-peer-urls="+m.peerURL,
		"--initial-cluster="+c.peers(),
		"--initial-cluster-state="+state,
	)...)
	return err
}

// waitUntilReady waits for a linearizable read through the member.
func (c *cluster) waitUntilReady(ctx context.Context, m *member) error {
	return until(ctx, readyMax, "member "+m.name+" answers", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		_, err := m.client.Get(ctx, "health")
		return err
	})
}

func (c *cluster) leader(ctx context.Context) (*member, error) {
	for _, m := range c.members {
		status, err := m.client.Status(ctx, m.url)
		if err != nil {
			return nil, err
		}
		if status.Leader == status.Header.MemberId {
			return m, nil
		}
	}
	return nil, fmt.Errorf("no member leads")
}

// killLeader kills the leader's process, and starts it again after a while.
func (c *cluster) killLeader(ctx context.Context, down time.Duration) (*member, error) {
	leader, err := c.leader(ctx)
	if err != nil {
		return nil, err
	}
	progress("member %s leads: it is killed, and starts again in %s", leader.name, down)
	leader.usage.measure(leader)
	leader.process.kill()
	pause(ctx, down)
	if err := c.start(leader, "new"); err != nil {
		return nil, err
	}
	return leader, c.waitUntilReady(ctx, leader)
}

// replace removes a member, and adds one without data at the same addresses. It is no learner: API
// servers send it requests as soon as it answers, which a learner would refuse.
func (c *cluster) replace(ctx context.Context, m *member) error {
	progress("member %s is replaced", m.name)
	status, err := m.client.Status(ctx, m.url)
	if err != nil {
		return err
	}
	m.usage.measure(m)
	// A removed member ends by itself.
	m.process.isEnding.Store(true)
	if err := c.remove(ctx, m, status.Header.MemberId); err != nil {
		return err
	}
	m.process.stop()
	if err := os.RemoveAll(m.folder); err != nil {
		return err
	}
	if err := c.add(ctx, m); err != nil {
		return err
	}
	if err := c.waitUntilKnown(ctx, m); err != nil {
		return err
	}
	if err := c.start(m, "existing"); err != nil {
		return err
	}
	return c.waitUntilReady(ctx, m)
}

// remove waits while the cluster refuses it: etcd does until all others were connected for five
// seconds.
func (c *cluster) remove(ctx context.Context, m *member, id uint64) error {
	return until(ctx, changeMax, "member "+m.name+" is removed", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, answerMax)
		defer cancel()
		_, err := c.client.MemberRemove(ctx, id)
		if errors.Is(err, rpctypes.ErrMemberNotFound) {
			// The answer to an earlier attempt was lost.
			return nil
		}
		return err
	})
}

// add waits as remove does.
func (c *cluster) add(ctx context.Context, m *member) error {
	return until(ctx, changeMax, "member "+m.name+" is added", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, answerMax)
		defer cancel()
		_, err := c.client.MemberAdd(ctx, []string{m.peerURL})
		if errors.Is(err, rpctypes.ErrPeerURLExist) {
			return nil
		}
		return err
	})
}

// waitUntilKnown waits until all others have applied the addition of a member: a new etcd asks only
// one of them, and ends if that one does not know it.
func (c *cluster) waitUntilKnown(ctx context.Context, m *member) error {
	return until(ctx, changeMax, "member "+m.name+" is known", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, answerMax)
		defer cancel()
		for _, other := range c.members {
			if other == m {
				continue
			}
			// The list is linearizable.
			if _, err := other.client.MemberList(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkData compares the members' data at a revision, and returns the first one not compacted.
func (c *cluster) checkData(ctx context.Context, revision int64) (int64, error) {
	var hashes []*clientv3.HashKVResponse
	for _, m := range c.members {
		hash, err := m.client.HashKV(ctx, m.url, revision)
		if err != nil {
			return 0, fmt.Errorf("member %s has no hash of revision %d: %w", m.name, revision, err)
		}
		hashes = append(hashes, hash)
	}
	return max(hashes[0].CompactRevision, 0) + 1, c.checkHashes(hashes)
}

func (c *cluster) checkHashes(hashes []*clientv3.HashKVResponse) error {
	first := hashes[0]
	for number, hash := range hashes {
		if hash.Hash != first.Hash || hash.CompactRevision != first.CompactRevision {
			return fmt.Errorf("data of members %s and %s differ at revision %d: "+
				"hashes %x and %x, compacted at %d and %d", c.members[0].name, c.members[number].name,
				hash.HashRevision, first.Hash, hash.Hash, first.CompactRevision, hash.CompactRevision)
		}
	}
	return nil
}

func (c *cluster) checkAlarms(ctx context.Context) error {
	alarms, err := c.client.AlarmList(ctx)
	if err == nil && len(alarms.Alarms) > 0 {
		err = fmt.Errorf("alarms are raised: %v", alarms.Alarms)
	}
	return err
}
