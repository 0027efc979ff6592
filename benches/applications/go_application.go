// An application with etcd's Go client.

package main

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type goApplication struct {
	client  *clientv3.Client
	victim  *machine
	session *concurrency.Session
	// Only a workload's preparation adds to this map, so it needs no mutex.
	locks     map[string]*concurrency.Mutex
	responses clientv3.WatchChan
}

func (s *story) openGo(ctx context.Context) (application, error) {
	config := s.clientConfig(s.endpoints()...)
	config.Context = ctx
	client, err := clientv3.New(config)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = client.Close() })
	locks := map[string]*concurrency.Mutex{}
	return &goApplication{client: client, victim: s.victim, locks: locks}, nil
}

func (g *goApplication) get(ctx context.Context, key string) (uint64, error) {
	response, err := g.client.Get(ctx, key)
	if err != nil {
		return 0, err
	}
	return response.Header.MemberId, nil
}

func (g *goApplication) put(ctx context.Context, key, value string) error {
	_, err := g.client.Put(ctx, key, value)
	return err
}

func (g *goApplication) increment(ctx context.Context, key string) error {
	_, err := concurrency.NewSTM(g.client, func(stm concurrency.STM) error {
		count, err := strconv.Atoi(cmp.Or(stm.Get(key), "0"))
		time.Sleep(thinkTime)
		stm.Put(key, strconv.Itoa(count+1))
		return err
	}, concurrency.WithAbortContext(ctx))
	return err
}

func (g *goApplication) lock(ctx context.Context, name string) error {
	if g.session == nil {
		if err := g.startSession(ctx); err != nil {
			return err
		}
	}
	if g.locks[name] == nil {
		g.locks[name] = concurrency.NewMutex(g.session, name)
	}
	return g.locks[name].Lock(ctx)
}

func (g *goApplication) startSession(ctx context.Context) error {
	lease, err := g.client.Grant(ctx, int64(lockTTL.Seconds()))
	if err != nil {
		return err
	}
	if _, err := renewOn(ctx, g.victim, g.client, lease.ID); err != nil {
		return err
	}
	g.session, err = concurrency.NewSession(g.client, concurrency.WithLease(lease.ID))
	return err
}

func (g *goApplication) unlock(ctx context.Context, name string) error {
	return g.locks[name].Unlock(ctx)
}

func (g *goApplication) watch(ctx context.Context, key string) (uint64, error) {
	g.responses = g.client.Watch(ctx, key, clientv3.WithCreatedNotify())
	created := <-g.responses
	return created.Header.GetMemberId(), created.Err()
}

func (g *goApplication) awaitEvent(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case response, isOpen := <-g.responses:
			if !isOpen {
				return errors.New("the channel is closed")
			}
			if response.Err() != nil || len(response.Events) > 0 {
				return response.Err()
			}
		}
	}
}
