package main

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/client/v3"
)

const (
	put      = "put"
	deletion = "deletion"
)

// watchKeys follows all keys on one member. They are more than Kubernetes' `/registry/`, so that
// revisions have no gaps. When a watch ends, for example with the member, the next one continues.
func watchKeys(ctx context.Context, client *clientv3.Client, first int64, h *history) error {
	for next := first; ctx.Err() == nil; {
		watching, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
		for answer := range watchFrom(watching, client, next) {
			if answer.CompactRevision > 0 {
				cancel()
				return fmt.Errorf("%s: changes from revision %d on were compacted before it saw them",
					h.name, next)
			}
			for _, event := range answer.Events {
				h.add(fromEvent(event))
				next = event.Kv.ModRevision + 1
			}
		}
		cancel()
		pause(ctx, 100*time.Millisecond)
	}
	return nil
}

func watchFrom(ctx context.Context, client *clientv3.Client, revision int64) clientv3.WatchChan {
	return client.Watch(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(revision))
}

func fromEvent(event *clientv3.Event) change {
	kind := put
	if event.Type == mvccpb.DELETE {
		kind = deletion
	}
	return change{event.Kv.ModRevision, string(event.Kv.Key), kind, event.Kv.Version}
}

func pause(ctx context.Context, duration time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
}

// replay returns the changes from one revision to another that a member still has.
func replay(ctx context.Context, client *clientv3.Client, first, last int64) ([]change, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var changes []change
	for answer := range watchFrom(ctx, client, first) {
		if err := answer.Err(); err != nil {
			return nil, err
		}
		for _, event := range answer.Events {
			changes = append(changes, fromEvent(event))
		}
		if answer.Header.Revision >= last && len(changes) > 0 &&
			changes[len(changes)-1].revision >= last {
			return changes, nil
		}
	}
	return nil, fmt.Errorf("the watch from revision %d to %d ended early", first, last)
}
