// etcd's Go client. Each member begins with one client's session and two of its watches.

package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const goPrefix = "go/"

type goClient struct {
	*clientv3.Client
	config *clientv3.Config
	// The revision of a recent put, whose event a new watch must get.
	written *atomic.Int64
}

func (t *trial) startGo(ctx context.Context) error {
	l := t.addLoad("Go", 40, put, get, put, get, put, get, put, newWatch)
	// Through a gateway, only new connections can meet the spare.
	if t.fault == spareReturns && t.route == gateway {
		l.kinds = append(l.kinds, newClient)
	}
	config := t.clientConfig(t.endpoints()...)
	if t.route == keepAlive {
		config.DialKeepAliveTime, config.DialKeepAliveTimeout = 10*time.Second, time.Second
	}
	for _, m := range t.voters {
		if t.route == oneEndpoint {
			m = t.victim
		}
		c, err := connectTo(ctx, m, config)
		if err != nil {
			return err
		}
		l.clients = append(l.clients, c)
		err = errors.Join(
			c.startWatch(ctx, m, l, "plain"),
			c.startWatch(clientv3.WithRequireLeader(ctx), m, l, "requiring a leader"),
			c.startSession(ctx, m, l))
		if err != nil {
			return err
		}
	}
	return nil
}

// Returns a client that reaches the member. Through a gateway, it reaches no other.
func connectTo(ctx context.Context, m *machine, config clientv3.Config) (c goClient, err error) {
	err = openOn(ctx, m, func(ctx context.Context) (uint64, error) {
		opened, err := clientv3.New(config)
		if err != nil {
			return 0, err
		}
		context.AfterFunc(ctx, func() { _ = opened.Close() })
		c = goClient{opened, &config, new(atomic.Int64)}
		return probe(ctx, c, m)
	})
	return c, err
}

func (g goClient) do(ctx context.Context, c *call) error {
	key := fmt.Sprint(goPrefix, c.Key)
	switch c.Kind {
	case put:
		response, err := g.Put(ctx, key, c.Value)
		if err == nil {
			g.written.Store(response.Header.Revision)
		}
		return err
	case get:
		response, err := g.Get(ctx, key)
		if err != nil {
			return err
		}
		c.Member = response.Header.MemberId
		for _, kv := range response.Kvs {
			c.Value = string(kv.Value)
		}
		return nil
	case newClient:
		opened, err := clientv3.New(*g.config)
		if err != nil {
			return err
		}
		defer opened.Close()
		return g.watchOnce(ctx, opened)
	default:
		return g.watchOnce(ctx, g.Client)
	}
}

func (g goClient) watchOnce(ctx context.Context, client *clientv3.Client) error {
	watcher := clientv3.NewWatcher(client)
	defer watcher.Close()
	response := <-watcher.Watch(ctx, goPrefix,
		clientv3.WithPrefix(), clientv3.WithRev(g.written.Load()))
	if len(response.Events) == 0 {
		return errors.Join(errors.New("no event"), response.Err(), ctx.Err())
	}
	return nil
}

func (g goClient) startWatch(ctx context.Context, m *machine, l *load, name string) error {
	var responses clientv3.WatchChan
	var seen int64
	open := func(ctx context.Context) (uint64, error) {
		// A new watcher has a new stream, for which the client chooses a member.
		responses = clientv3.NewWatcher(g.Client).Watch(ctx, goPrefix,
			clientv3.WithPrefix(), clientv3.WithRev(seen+1), clientv3.WithCreatedNotify())
		created := <-responses
		return created.Header.GetMemberId(), created.Err()
	}
	if err := openOn(ctx, m, open); err != nil {
		return err
	}
	record := l.addWatch(name+" on "+m.name, allKeys)
	go func() {
		for {
			for response := range responses {
				for _, e := range response.Events {
					seen = e.Kv.ModRevision
					record(event{seen, string(e.Kv.Value)})
				}
				if err := response.Err(); err != nil {
					l.onWatchEnded(err)
				}
			}
			// The client has given the watch up, as after "no leader". Applications try again.
			if sleep(ctx, 100*time.Millisecond) != nil {
				return
			}
			_, _ = open(ctx)
		}
	}()
	return nil
}

// Does what concurrency.NewSession does, which would not tell the member.
func (g goClient) startSession(ctx context.Context, m *machine, l *load) error {
	lease, err := g.Grant(ctx, int64(sessionTTL.Seconds()))
	if err != nil {
		return err
	}
	renewals, err := renewOn(ctx, m, g.Client, lease.ID)
	if err != nil {
		return err
	}
	l.recordSession(lease.ID, true)
	go func() {
		for range renewals {
		}
		l.recordSession(lease.ID, false)
	}()
	return nil
}

// Gives the client a stream of renewals at the member, and keeps the lease alive with it.
func renewOn(
	ctx context.Context, m *machine, client *clientv3.Client, lease clientv3.LeaseID,
) (renewals <-chan *clientv3.LeaseKeepAliveResponse, err error) {
	err = openOn(ctx, m, func(ctx context.Context) (_ uint64, err error) {
		lessor := clientv3.NewLease(client)
		client.Lease = lessor
		context.AfterFunc(ctx, func() { _ = lessor.Close() })
		if renewals, err = lessor.KeepAlive(ctx, lease); err != nil {
			return 0, err
		}
		if first := <-renewals; first != nil {
			return first.MemberId, nil
		}
		return 0, errors.New("the lease is not renewed")
	})
	return renewals, err
}
