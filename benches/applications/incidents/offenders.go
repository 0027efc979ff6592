package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// The offender has an address of its own, as it would on another machine.
const offenderAddress = "127.0.0.77"

type incident struct {
	name string
	// The command of ctl, and the pattern that its first screen must have.
	command, evidence string
	// The flags of the limit that contains it, if its effect on others is measured.
	limit string
	// One step of a loop. The offender ignores errors, and never backs off.
	step func(ctx context.Context, client *clientv3.Client, number int)
}

var largeValue = strings.Repeat(rand.Text(), 8_000)

var incidents = []incident{
	{"large keys are rewritten", "usage", "/reports/cache/", "--for-prefix /reports/ --stored-bytes 2MB",
		func(ctx context.Context, client *clientv3.Client, number int) {
			_, _ = client.Put(ctx, fmt.Sprint("/reports/cache/", number%3), largeValue)
		}},
	{"small keys pile up", "usage", "/jobs/done/", "--for-prefix /jobs/ --stored-bytes 100kB",
		func(ctx context.Context, client *clientv3.Client, _ int) {
			_, _ = client.Put(ctx, "/jobs/done/"+rand.Text()+"/state", "done")
		}},
	{"everything is listed", "clients", "Most reads.*" + offenderAddress,
		"--for-address " + offenderAddress + " --bytes-per-second 1MB",
		func(ctx context.Context, client *clientv3.Client, _ int) {
			_, _ = client.Get(ctx, "", clientv3.WithPrefix())
		}},
	{"watches leak", "clients", "Most watches.*" + offenderAddress, "",
		func(ctx context.Context, client *clientv3.Client, _ int) {
			client.Watch(ctx, "/config/"+rand.Text())
			time.Sleep(20 * time.Millisecond)
		}},
	{"leases leak", "clients", "Most leases.*" + offenderAddress, "",
		func(ctx context.Context, client *clientv3.Client, _ int) {
			_, _ = client.Grant(ctx, 3600)
			time.Sleep(20 * time.Millisecond)
		}},
	{"a password is wrong", "clients", "Most failed logins.*" + offenderAddress + ".*billing", "",
		func(ctx context.Context, client *clientv3.Client, _ int) {
			_, _ = client.Authenticate(ctx, "billing", "old")
			time.Sleep(time.Second)
		}},
}

// offend runs the incident's loop twice at once, until the returned function is called.
func (it incident) offend(endpoints []string) (stop func()) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(offenderAddress)}}
	dial := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		return dialer.DialContext(ctx, "tcp", address)
	})
	client := must(clientv3.New(clientv3.Config{
		Endpoints: endpoints, Username: "root", Password: password,
		Logger: zap.NewNop(), DialOptions: []grpc.DialOption{dial},
	}))
	ctx, cancel := context.WithCancel(context.Background())
	var loops sync.WaitGroup
	for range 2 {
		loops.Go(func() {
			for number := 0; ctx.Err() == nil; number++ {
				it.step(ctx, client, number)
			}
		})
	}
	return func() {
		cancel()
		loops.Wait()
		_ = client.Close()
	}
}
