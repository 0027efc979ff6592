package main

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
)

// namedEndpoints registers three instances as the resolver for gRPC expects them, and deletes one.
func namedEndpoints(ctx context.Context, c *clientv3.Client) {
	manager := must(endpoints.NewManager(c, "services/web"))
	lease := clientv3.WithLease(must(c.Grant(ctx, 600)).ID)
	for id, endpoint := range map[string]endpoints.Endpoint{
		"a":                {Addr: "192.0.2.1:80", Metadata: map[string]int{"weight": 7}},
		"[2001:db8::2]:81": {Addr: "[2001:db8::2]:81"},
		"c":                {Addr: "192.0.2.3:80"},
	} {
		check(manager.AddEndpoint(ctx, "services/web/"+id, endpoint, lease))
	}
	check(manager.DeleteEndpoint(ctx, "services/web/c"))
}
