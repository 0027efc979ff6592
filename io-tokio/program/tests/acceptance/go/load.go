package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Timeout of a request, generous for slow machines.
const requestMax = 30 * time.Second

// aSteadyLoad writes and reads while the test replaces certificates, as requested by `? rotate 0`:
// on one lasting connection, and on a new one for every request. No request may fail.
func aSteadyLoad(_ context.Context, client *clientv3.Client) {
	var isOver atomic.Bool
	var group sync.WaitGroup
	counts := make([]int, 2)
	staying := func(do func(*clientv3.Client)) { do(client) }
	for number, with := range []func(func(*clientv3.Client)){staying, anew} {
		group.Add(1)
		go func() {
			defer group.Done()
			for !isOver.Load() {
				with(func(client *clientv3.Client) { writeAndRead(client, number, counts[number]) })
				counts[number]++
			}
		}()
	}
	ask("rotate 0")
	isOver.Store(true)
	group.Wait()
	fmt.Fprintln(os.Stderr, "rounds on one connection, and on new ones:", counts)
	expect(counts[0] > 5 && counts[1] > 5, true)
}

// anew runs do on a new connection, with the current files.
func anew(do func(*clientv3.Client)) {
	// While the files are replaced, key and certificate do not match for a moment.
	config, err := tlsConfig()
	for err != nil {
		time.Sleep(time.Millisecond)
		config, err = tlsConfig()
	}
	client := connectWith(os.Args[1], config)
	defer client.Close()
	do(client)
}

func writeAndRead(client *clientv3.Client, number, round int) {
	ctx, cancel := context.WithTimeout(context.Background(), requestMax)
	defer cancel()
	key, value := fmt.Sprint("load/", number), fmt.Sprint(round)
	must(client.Put(ctx, key, value))
	got := must(client.Get(ctx, key))
	expect(string(got.Kvs[0].Value), value)
}
