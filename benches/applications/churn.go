// Ages the cluster of the long run: fills its logs and its store, and compacts the history.

package main

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// This rate fills a segment of the Raft log, whose size is fixed, in less than two minutes.
	churnInterval   = 100 * time.Millisecond
	churnValueBytes = 60_000
	churnTTLSeconds = 10

	// Kubernetes compacts every five minutes, which is 8,640 times in a month.
	compactionInterval = 400 * time.Millisecond
	// Watches need some history to resume after a fault.
	historyKept = 40 * time.Second
)

// Faults make some of these calls fail. The counts show whether enough of them had their effect.
func (r *longRun) startChurn(ctx context.Context) error {
	client, err := clientv3.New(r.clientConfig(r.endpoints()...))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = client.Close() })
	repeat := func(interval time.Duration, action func(context.Context, *clientv3.Client) error) {
		r.repeat(ctx, interval, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			_ = action(ctx, client)
			return nil
		})
	}
	repeat(churnInterval, putExpiringKey)
	repeat(compactionInterval, r.compactor.compact)
	return nil
}

// Each key and each lease is new, so whatever a member keeps of an expired one adds up.
func putExpiringKey(ctx context.Context, client *clientv3.Client) error {
	lease, err := client.Grant(ctx, churnTTLSeconds)
	if err != nil {
		return err
	}
	// Random bytes cannot be compressed.
	value := make([]byte, churnValueBytes)
	rand.Read(value)
	_, err = client.Put(ctx, "churn/"+rand.Text(), string(value), clientv3.WithLease(lease.ID))
	return err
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
