// Starts the members and the gateway or HAProxy, and asks them as an operator would.

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	gatewayEndpoint = "127.0.0.1:23790"
	user            = "root"
)

// The timers of the health checks have their defaults.
const haproxyConfig = `
listen members
	bind ` + gatewayEndpoint + `
	balance roundrobin
	option httpchk GET /health
	timeout connect 5s
	timeout client 1h
	timeout server 1h
`

type cluster struct {
	scenario
	tls          *tls.Config
	voters       []*machine
	machineCount int
	// This is empty while authentication is off.
	password string
}

func startCluster(ctx context.Context, s scenario) (*cluster, error) {
	config, err := issueCertificates(s)
	if err != nil {
		return nil, err
	}
	c := &cluster{scenario: s}
	// aetcd has no TLS, and a client's certificate would take the place of its password.
	if !s.isStory() {
		c.tls = config
	}
	for range 3 {
		m, err := c.createMachine()
		if err != nil {
			return nil, err
		}
		m.program = *olderPath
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
	if s.hasPassword {
		if err := c.enableAuthentication(ctx); err != nil {
			return nil, err
		}
	}
	switch s.route {
	case gateway:
		return c, c.startGateway(ctx)
	case haproxy:
		return c, c.startHAProxy(ctx)
	}
	return c, nil
}

func (c *cluster) scheme() string {
	if c.tls == nil {
		return "http://"
	}
	return "https://"
}

func (c *cluster) enableAuthentication(ctx context.Context) error {
	c.password = "secret"
	admin := c.voters[0].admin
	if _, err := admin.UserAdd(ctx, user, c.password); err != nil {
		return err
	}
	if _, err := admin.UserGrantRole(ctx, user, "root"); err != nil {
		return err
	}
	if _, err := admin.AuthEnable(ctx); err != nil {
		return err
	}
	return onEach(c.voters, c.connectAdmin)
}

func (c *cluster) connectAdmin(m *machine) (err error) {
	if m.admin != nil {
		// The error only says that the client's context has ended.
		_ = m.admin.Close()
	}
	m.admin, err = clientv3.New(c.clientConfig(m.endpoint()))
	return err
}

func (c *cluster) createMachine() (*machine, error) {
	c.machineCount++
	m := &machine{name: fmt.Sprint("m", c.machineCount), host: hostOf(c.machineCount)}
	return m, errors.Join(m.createNetwork(), m.createDisk(c.scenario))
}

func (c *cluster) start(m *machine) error {
	if err := c.connectAdmin(m); err != nil {
		return err
	}
	var urls, namedURLs []string
	for _, voter := range c.voters {
		urls = append(urls, voter.peerURL())
		namedURLs = append(namedURLs, voter.name+"="+voter.peerURL())
	}
	program, flags := *quoratePath, []string{"--initial-cluster=" + strings.Join(namedURLs, ",")}
	switch {
	case c.suite == goOnEtcd:
		program = *etcdPath
	case c.suite == keepingClients:
		flags = append(flags, "--send-clients-away=false")
	case c.isLongRun():
		flags = append(longRunFlags(m), "--join="+strings.Join(urls, ","))
	case !c.isStory():
		flags = []string{"--join=" + strings.Join(urls, ","), "--replace-after=3s"}
	}
	// Dozens of logins at the default cost would delay the other stories.
	if c.hasPassword {
		flags = append(flags, "--bcrypt-cost=4")
	}
	return m.start(program, c.scheme(), append(flags, c.tlsFlags()...))
}

func (c *cluster) startGateway(ctx context.Context) error {
	command := exec.Command(*quoratePath, "gateway", "start")
	switch {
	case c.suite == goOnEtcd:
		command = exec.Command(*etcdPath, "gateway", "start")
	case c.tls != nil:
		command.Args = append(command.Args,
			"--cacert="+caFile, "--cert="+certFile, "--key="+keyFile)
	case c.hasPassword:
		command.Args = append(command.Args, "--user="+user+":"+c.password)
	}
	command.Args = append(command.Args, "--listen-addr="+gatewayEndpoint,
		"--endpoints="+strings.Join(c.voterEndpoints(), ","))
	if err := spawn("gateway", command); err != nil {
		return err
	}
	return c.web(c.scheme()+gatewayEndpoint).waitFor(ctx, "/version")
}

func (c *cluster) startHAProxy(ctx context.Context) error {
	config := haproxyConfig
	for _, m := range c.voters {
		config += fmt.Sprintf("\tserver %s %s check\n", m.name, m.endpoint())
	}
	if err := os.WriteFile(logPath("haproxy.cfg"), []byte(config), 0o644); err != nil {
		return err
	}
	// Without a limit, HAProxy allocates memory for as many connections as it may open files.
	command := exec.Command("haproxy", "-n", "2000", "-f", logPath("haproxy.cfg"))
	if err := spawn("haproxy", command); err != nil {
		return err
	}
	return c.web(c.scheme()+gatewayEndpoint).waitFor(ctx, "/version")
}

func (c *cluster) clientConfig(endpoints ...string) clientv3.Config {
	config := clientv3.Config{Endpoints: endpoints, TLS: c.tls, Logger: zap.NewNop()}
	if c.password != "" {
		config.Username, config.Password = user, c.password
	}
	return config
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

func (c *cluster) assignRole(ctx context.Context, m *machine) error {
	return c.setRole(ctx, m, c.role)
}

// Moves leadership, if the member does not have that role.
func (c *cluster) setRole(ctx context.Context, m *machine, wanted role) error {
	return waitFor(ctx, "the role of "+m.name, func(ctx context.Context) error {
		current, err := c.findLeader(ctx)
		if err != nil || (current == m) == (wanted == leader) {
			return err
		}
		next := m
		if wanted == follower {
			next = c.votersExcept(m)[0]
		}
		_, err = current.admin.MoveLeader(ctx, next.id)
		return errors.Join(err, fmt.Errorf("%s leads", current.name))
	})
}
