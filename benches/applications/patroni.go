// A PostgreSQL primary under Patroni, which demotes it if it cannot renew its lease.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// ttl and retry_timeout have their defaults. The short loop_wait lets Patroni meet the fault early.
// Without use_proxies, it would learn the members' addresses and bypass the gateway.
const patroniConfig = `
scope: db
name: primary
restapi: {listen: "127.0.0.1:8008", connect_address: "127.0.0.1:8008"}
etcd3: {hosts: %q, use_proxies: %t, protocol: https, cacert: %q, cert: %q, key: %q}
watchdog: {mode: "off"}
bootstrap:
  dcs: {ttl: 30, retry_timeout: 10, loop_wait: 1}
  initdb: [no-sync]
postgresql:
  listen: 127.0.0.1:5432
  connect_address: 127.0.0.1:5432
  data_dir: /run/database
  bin_dir: %q
  pgpass: /run/pgpass
  authentication: {superuser: {username: postgres}, replication: {username: copier}}
  parameters: {unix_socket_directories: ""}
`

const (
	patroniLeaderKey = "/service/db/leader"
	// PostgreSQL does not run as root.
	nobody = 65534
)

type patroni struct {
	web
	lease clientv3.LeaseID
}

func (t *trial) startPatroni(ctx context.Context) (*patroni, error) {
	programs, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if len(programs) == 0 {
		return nil, errors.New("no PostgreSQL: .ci/clients --release installs it")
	}
	config := fmt.Sprintf(patroniConfig, strings.Join(t.endpoints(), ","), t.route == gateway,
		caFile, certFile, keyFile, filepath.Dir(programs[0]))
	command := exec.Command("patroni")
	command.Dir = "/run"
	command.Env = append(os.Environ(), "PATRONI_CONFIGURATION="+config)
	user := &syscall.Credential{Uid: nobody, Gid: nobody}
	command.SysProcAttr = &syscall.SysProcAttr{Credential: user}
	if err := spawn("patroni", command); err != nil {
		return nil, err
	}
	p := &patroni{web: t.web("http://127.0.0.1:8008")}
	return p, waitFor(ctx, "Patroni's leader key", func(ctx context.Context) error {
		response, err := t.voters[0].admin.Get(ctx, patroniLeaderKey)
		if err != nil || len(response.Kvs) == 0 {
			return errors.Join(err, errors.New("no key"))
		}
		p.lease = clientv3.LeaseID(response.Kvs[0].Lease)
		return nil
	})
}

// Finds the member whose count of renewals grows. No other client may renew a lease yet.
func (c *cluster) findPatronisMember(ctx context.Context) (found *machine, err error) {
	counter := regexp.MustCompile(`grpc_server_started_total.*"LeaseKeepAlive".*`)
	counts := map[*machine]string{}
	err = waitFor(ctx, "Patroni's member", func(ctx context.Context) error {
		for _, m := range c.voters {
			metrics, err := c.web("https://"+m.endpoint()).fetch(ctx, "GET", "/metrics", "")
			if err != nil {
				return err
			}
			count := string(counter.Find(metrics))
			if earlier, isKnown := counts[m]; isKnown && earlier != count {
				found = m
				return nil
			}
			counts[m] = count
		}
		return errors.New("no member gets renewals")
	})
	return found, err
}

func (p *patroni) checkStillPrimary(ctx context.Context, member *clientv3.Client) error {
	log, err := os.ReadFile(logPath("patroni.log"))
	if err != nil {
		return err
	}
	if bytes.Contains(bytes.ToLower(log), []byte("demot")) {
		return errors.New("the primary was demoted")
	}
	lease, err := member.TimeToLive(ctx, p.lease)
	if err != nil {
		return err
	}
	if lease.TTL < lease.GrantedTTL-5 || lease.TTL <= 0 {
		return fmt.Errorf("its first lease is no longer renewed, and has %d s left", lease.TTL)
	}
	_, err = p.fetch(ctx, "GET", "/primary", "")
	return err
}
