// Starts the members and the gateway, and asks them as an operator would.

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const gatewayEndpoint = "127.0.0.1:23790"

type cluster struct {
	scenario
	tls          *tls.Config
	voters       []*machine
	machineCount int
}

func startCluster(ctx context.Context, s scenario) (*cluster, error) {
	config, err := issueCertificates()
	if err != nil {
		return nil, err
	}
	c := &cluster{scenario: s, tls: config}
	for range 3 {
		m, err := c.createMachine()
		if err != nil {
			return nil, err
		}
		c.voters = append(c.voters, m)
	}
	for _, m := range c.voters {
		if err := c.start(m); err != nil {
			return nil, err
		}
	}
	for _, m := range c.voters {
		if err := c.waitUntilVoter(ctx, m); err != nil {
			return nil, err
		}
	}
	if s.route == gateway {
		return c, c.startGateway(ctx)
	}
	return c, nil
}

func (c *cluster) createMachine() (*machine, error) {
	c.machineCount++
	m := &machine{name: fmt.Sprint("m", c.machineCount), host: hostOf(c.machineCount)}
	return m, errors.Join(m.createNetwork(), m.createDisk(c.fault == hungDisk))
}

func (c *cluster) start(m *machine) (err error) {
	if m.admin, err = clientv3.New(c.clientConfig(m.endpoint())); err != nil {
		return err
	}
	var urls, namedURLs []string
	for _, voter := range c.voters {
		urls = append(urls, voter.peerURL())
		namedURLs = append(namedURLs, voter.name+"="+voter.peerURL())
	}
	if c.suite == goOnEtcd {
		return m.start(*etcdPath, []string{"--initial-cluster=" + strings.Join(namedURLs, ",")})
	}
	flags := []string{"--join=" + strings.Join(urls, ","), "--replace-after=3s"}
	return m.start(*quoratePath, flags)
}

func (c *cluster) startGateway(ctx context.Context) error {
	command := exec.Command(*quoratePath, "gateway", "start",
		"--cacert="+caFile, "--cert="+certFile, "--key="+keyFile)
	if c.suite == goOnEtcd {
		command = exec.Command(*etcdPath, "gateway", "start")
	}
	command.Args = append(command.Args, "--listen-addr="+gatewayEndpoint,
		"--endpoints="+strings.Join(c.voterEndpoints(), ","))
	if err := spawn("gateway", command); err != nil {
		return err
	}
	return c.web("https://"+gatewayEndpoint).waitFor(ctx, "/version")
}

func (c *cluster) clientConfig(endpoints ...string) clientv3.Config {
	return clientv3.Config{Endpoints: endpoints, TLS: c.tls, Logger: zap.NewNop()}
}

func (c *cluster) voterEndpoints() (endpoints []string) {
	for _, m := range c.voters {
		endpoints = append(endpoints, m.endpoint())
	}
	return endpoints
}

func (c *cluster) votersExcept(m *machine) []*machine {
	return slices.DeleteFunc(slices.Clone(c.voters), func(it *machine) bool { return it == m })
}

func (c *cluster) waitUntilVoter(ctx context.Context, m *machine) error {
	return waitFor(ctx, m.name+" as one of three voters", func(ctx context.Context) error {
		list, err := m.admin.MemberList(ctx)
		if err != nil {
			return err
		}
		m.id = list.Header.MemberId
		hasLearner := slices.ContainsFunc(list.Members, (*etcdserverpb.Member).GetIsLearner)
		if len(list.Members) != 3 || hasLearner {
			return fmt.Errorf("the members are %v", list.Members)
		}
		return nil
	})
}

func (c *cluster) startSpare(ctx context.Context, m *machine) error {
	if err := c.start(m); err != nil {
		return err
	}
	return waitFor(ctx, m.name+" as a spare", func(ctx context.Context) error {
		status, err := m.admin.Status(ctx, m.endpoint())
		if err != nil {
			return err
		}
		// A machine that returns has its old ID until it learns of its removal.
		if status.Header.MemberId == m.id || status.Leader == 0 {
			return errors.New("it has not joined")
		}
		m.id = status.Header.MemberId
		return nil
	})
}

func (c *cluster) findLeader(ctx context.Context) (found *machine, err error) {
	err = waitFor(ctx, "a leader", func(ctx context.Context) error {
		for _, m := range c.voters {
			status, err := m.admin.Status(ctx, m.endpoint())
			if err == nil && status.Leader == m.id {
				found = m
				return nil
			}
		}
		return errors.New("no member leads")
	})
	return found, err
}

// Moves leadership, if the member does not have the scenario's role.
func (c *cluster) assignRole(ctx context.Context, m *machine) error {
	return waitFor(ctx, "the victim's role", func(ctx context.Context) error {
		current, err := c.findLeader(ctx)
		if err != nil || (current == m) == (c.role == leader) {
			return err
		}
		next := m
		if c.role == follower {
			next = c.votersExcept(m)[0]
		}
		_, err = current.admin.MoveLeader(ctx, next.id)
		return errors.Join(err, fmt.Errorf("%s leads", current.name))
	})
}
