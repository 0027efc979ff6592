// Measures what the gateway adds to a get.

package main

import (
	"context"
	"fmt"
	"time"
)

const (
	latencySamples = 3000
	latencyGoal    = 200 * time.Microsecond
)

// Both clients ask the leader, and take turns, so that a busy moment delays both alike.
func measureLatency(ctx context.Context, s scenario) (outcome, error) {
	c, err := startCluster(ctx, s)
	if err != nil {
		return outcome{}, err
	}
	m, err := c.findLeader(ctx)
	if err != nil {
		return outcome{}, err
	}
	direct, err := connectTo(ctx, m, c.clientConfig(m.endpoint()))
	if err != nil {
		return outcome{}, err
	}
	if err := direct.do(ctx, &call{Kind: put, Value: "value"}); err != nil {
		return outcome{}, err
	}
	indirect, err := connectTo(ctx, m, c.clientConfig(gatewayEndpoint))
	if err != nil {
		return outcome{}, err
	}
	times := map[goClient][]time.Duration{}
	for range latencySamples {
		for _, client := range []goClient{direct, indirect} {
			began := time.Now()
			if err := client.do(ctx, &call{Kind: get}); err != nil {
				return outcome{}, err
			}
			times[client] = append(times[client], time.Since(began))
		}
	}
	base := median(times[direct])
	added := median(times[indirect]) - base
	return outcome{Note: fmt.Sprintf("The gateway adds %v to a median get of %v. Goal: %s.",
		added, base, verdict(added, latencyGoal))}, nil
}

func median(times []time.Duration) time.Duration {
	return percentile(times, 50).Round(time.Microsecond)
}
