package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// Bursts that a regular client may send, by the rules of grpc-go's servers. Each runs beside
// watches on the same connection and on another one. These are raw streams that are never resumed,
// and none of them may end.

type watchStream = grpc.BidiStreamingClient[pb.WatchRequest, pb.WatchResponse]

func createRequest(key string) *pb.WatchRequest {
	create := &pb.WatchCreateRequest{Key: []byte(key)}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
}

func watchOn(ctx context.Context, c *clientv3.Client, key string) watchStream {
	stream := must(pb.NewWatchClient(c.ActiveConnection()).Watch(ctx))
	check(stream.Send(createRequest(key)))
	expect(must(stream.Recv()).Created, true)
	return stream
}

// beside runs a burst while other streams watch.
func beside(burst func(context.Context, *clientv3.Client)) func(context.Context, *clientv3.Client) {
	return func(ctx context.Context, c *clientv3.Client) {
		other := connect(os.Args[1])
		defer other.Close()
		bystanders := []watchStream{watchOn(ctx, c, "bystander"), watchOn(ctx, other, "bystander")}
		burst(ctx, c)
		must(other.Put(ctx, "bystander", "v"))
		for _, stream := range bystanders {
			expect(len(must(stream.Recv()).Events), 1)
		}
	}
}

// renew sends count keep-alives on one stream without waiting for answers.
func renew(ctx context.Context, c *clientv3.Client, lease clientv3.LeaseID, count int) {
	stream := must(pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx))
	go func() {
		for range count {
			// If the stream has ended, the receiver gets the error.
			_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease)})
		}
	}()
	for range count {
		expect(must(stream.Recv()).TTL, int64(600))
	}
}

func aBurstOfKeepAlives(ctx context.Context, c *clientv3.Client) {
	renew(ctx, c, must(c.Grant(ctx, 600)).ID, 10_000)
}

func burstsOnManyStreams(ctx context.Context, c *clientv3.Client) {
	lease := must(c.Grant(ctx, 600)).ID
	var group sync.WaitGroup
	for range 20 {
		group.Go(func() { renew(ctx, c, lease, 1_000) })
	}
	group.Wait()
}

// aBurstOfWatches creates and cancels more watches than any queue of answers holds.
func aBurstOfWatches(ctx context.Context, c *clientv3.Client) {
	const count = 10_000
	stream := must(pb.NewWatchClient(c.ActiveConnection()).Watch(ctx))
	go func() {
		for number := range count {
			_ = stream.Send(createRequest(fmt.Sprint("burst/", number)))
		}
	}()
	for range count {
		expect(must(stream.Recv()).Created, true)
	}
	go func() {
		for number := range int64(count) {
			cancel := &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: number}}
			_ = stream.Send(&pb.WatchRequest{RequestUnion: cancel})
		}
	}()
	for range count {
		expect(must(stream.Recv()).Canceled, true)
	}
}

// callsCancelledAtOnce cancels calls that wait for their answers, and calls that have just begun.
func callsCancelledAtOnce(ctx context.Context, c *clientv3.Client) {
	for range 5 {
		ctx, cancel := context.WithCancel(ctx)
		var group sync.WaitGroup
		for range 1_000 {
			group.Go(func() {
				_, err := pb.NewKVClient(c.ActiveConnection()).Range(ctx, &pb.RangeRequest{Key: []byte("a")})
				if err != nil {
					expect(status.Code(err), codes.Canceled)
				}
			})
		}
		cancel()
		group.Wait()
	}
	var streams []watchStream
	ctx, cancel := context.WithCancel(ctx)
	for range 1_000 {
		streams = append(streams, must(pb.NewWatchClient(c.ActiveConnection()).Watch(ctx)))
	}
	cancel()
	for _, stream := range streams {
		_, err := stream.Recv()
		expect(status.Code(err), codes.Canceled)
	}
}

func muchMetadata(ctx context.Context, c *clientv3.Client) {
	ctx = metadata.AppendToOutgoingContext(ctx, "x-mine", strings.Repeat("x", 200<<10))
	must(c.Put(ctx, "metadata", "v"))
	expect(must(c.Get(ctx, "metadata")).Count, int64(1))
}

// readersThatStop leaves more events unread than a connection may buffer.
func readersThatStop(ctx context.Context, c *clientv3.Client) {
	for range 16 {
		watchOn(ctx, c, "large")
	}
	for range 40 {
		must(c.Put(ctx, "large", strings.Repeat("x", 100<<10)))
	}
}
