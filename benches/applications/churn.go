// Ages the cluster of the long run: fills its logs and its store, and compacts the history.

package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// This rate fills a segment of the Raft log, whose size is fixed, in less than two minutes.
	churnInterval = 100 * time.Millisecond
	churnKeys     = 4
	// A member stores the keys, but not the values, in fjall, its LSM tree. With this length, fjall
	// fills its cache, its write buffers and a journal within minutes. With short keys that takes
	// hours, and looks like a leak of memory and of disk space.
	churnKeyBytes = 3_000
	// A member does not cache a key and a value of 16 KiB or more together.
	churnValueBytes = 12_000
	churnTTLSeconds = 10
	// A member answers reads of its newest writes without its cache.
	churnReadDelay = 15 * time.Second
	// A member caches a list only in whole leaves of its index, and a leaf has two of these keys.
	churnListKeys = 6
	churnPrefix   = "churn/"

	// Kubernetes compacts every five minutes, which is 8,640 times in a month.
	compactionInterval = 400 * time.Millisecond
	// Watches need some history to resume after a fault.
	historyKept = 40 * time.Second
)

// Faults make some of these calls fail. The counts show whether enough of them had their effect.
func (r *longRun) startChurn(ctx context.Context) error {
	var clients []*clientv3.Client
	for _, m := range []*machine{r.steadyLeader, r.steadyFollower} {
		client, err := clientv3.New(r.clientConfig(m.endpoint()))
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, func() { _ = client.Close() })
		clients = append(clients, client)
	}
	repeat := func(interval time.Duration, action func(context.Context) error) {
		r.repeat(ctx, interval, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			_ = action(ctx)
			return nil
		})
	}
	repeat(churnInterval, (&churn{members: clients}).step)
	repeat(compactionInterval, func(ctx context.Context) error {
		return r.compactor.compact(ctx, clients[0])
	})
	return nil
}

type churn struct {
	members []*clientv3.Client
	// A read for each earlier write, the oldest first.
	reads []clientv3.Op
}

func (c *churn) step(ctx context.Context) error {
	return errors.Join(c.write(ctx), c.read(ctx), c.list(ctx))
}

// Each key and each lease is new, so whatever a member keeps of an expired one adds up.
func (c *churn) write(ctx context.Context) error {
	writer := c.members[0]
	lease, err := writer.Grant(ctx, churnTTLSeconds)
	if err != nil {
		return err
	}
	prefix := churnPrefix + rand.Text()
	var puts []clientv3.Op
	for range churnKeys {
		key := prefix + randomText(churnKeyBytes)
		value := randomText(churnValueBytes)
		puts = append(puts, clientv3.OpPut(key, value, clientv3.WithLease(lease.ID)))
	}
	response, err := writer.Txn(ctx).Then(puts...).Commit()
	if err != nil {
		return err
	}
	c.reads = append(c.reads,
		clientv3.OpGet(prefix, clientv3.WithPrefix(), clientv3.WithRev(response.Header.Revision)))
	return nil
}

// Hexadecimal digits compress to half. The store puts such values into compressed blocks, so reads
// also fill its cache of blocks.
func randomText(length int) string {
	bytes := make([]byte, length/2)
	rand.Read(bytes)
	return hex.EncodeToString(bytes)
}

// These reads fill the members' caches within the warm-up. The small values of the checked loads
// would need an hour for that, and it would look like a leak.
func (c *churn) read(ctx context.Context) error {
	if len(c.reads) <= int(churnReadDelay/churnInterval) {
		return nil
	}
	oldest := c.reads[0]
	c.reads = c.reads[1:]
	return c.askMembers(ctx, oldest)
}

// Lists have a cache of their own, which the reads above fill too slowly for the warm-up.
func (c *churn) list(ctx context.Context) error {
	end := clientv3.WithRange(clientv3.GetPrefixRangeEnd(churnPrefix))
	from := churnPrefix + rand.Text()
	return c.askMembers(ctx, clientv3.OpGet(from, end, clientv3.WithLimit(churnListKeys)))
}

func (c *churn) askMembers(ctx context.Context, read clientv3.Op) error {
	for _, member := range c.members {
		if _, err := member.Do(ctx, read); err != nil {
			return err
		}
	}
	return nil
}

type compactor struct {
	// The checks still need all revisions after this one.
	checked atomic.Int64
	// The cluster's revision at each earlier call, the oldest first.
	revisions []int64
}

func (c *compactor) compact(ctx context.Context, client *clientv3.Client) error {
	response, err := client.Get(ctx, "any")
	if err != nil {
		return err
	}
	c.revisions = append(c.revisions, response.Header.Revision)
	var target int64
	const revisionsKept = int(historyKept / compactionInterval)
	for len(c.revisions) > revisionsKept && c.revisions[0] <= c.checked.Load() {
		target, c.revisions = c.revisions[0], c.revisions[1:]
	}
	if target > 0 {
		_, err = client.Compact(ctx, target)
	}
	return err
}
