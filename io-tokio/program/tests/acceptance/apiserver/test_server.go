// Package testserver starts the server under test for Kubernetes' storage tests, instead of an
// etcd. The variable QUORATE_ACCEPT_SERVER names the program.
package testserver

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

// NewTestConfig has its own folder and ports for each server.
func NewTestConfig(t testing.TB) *embed.Config {
	free := func() []url.URL {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		return []url.URL{{Scheme: "http", Host: listener.Addr().String()}}
	}
	cfg := embed.NewConfig()
	cfg.ListenClientUrls, cfg.ListenPeerUrls = free(), free()
	cfg.AdvertiseClientUrls = append([]url.URL(nil), cfg.ListenClientUrls...)
	cfg.AdvertisePeerUrls = cfg.ListenPeerUrls
	cfg.Dir = t.TempDir()
	return cfg
}

func flags(cfg *embed.Config) []string {
	flags := map[string]string{
		"data-dir":                       cfg.Dir,
		"listen-client-urls":             cfg.ListenClientUrls[0].String(),
		"advertise-client-urls":          cfg.AdvertiseClientUrls[0].String(),
		"listen-peer-urls":               cfg.ListenPeerUrls[0].String(),
		"initial-advertise-peer-urls":    cfg.AdvertisePeerUrls[0].String(),
		"initial-cluster":                cfg.InitialClusterFromName(cfg.Name),
		"watch-progress-notify-interval": cfg.WatchProgressNotifyInterval.String(),
		"quota-backend-bytes":            fmt.Sprint(cfg.QuotaBackendBytes),
		"cert-file":                      cfg.ClientTLSInfo.CertFile,
		"key-file":                       cfg.ClientTLSInfo.KeyFile,
		"trusted-ca-file":                cfg.ClientTLSInfo.TrustedCAFile,
	}
	var list []string
	for name, value := range flags {
		if value != "" {
			list = append(list, "--"+name+"="+value)
		}
	}
	return list
}

// serves waits until the server's log reports that it is ready, and continues to read the log. It
// returns false if the server ends.
func serves(log io.Reader) bool {
	lines := bufio.NewScanner(log)
	for lines.Scan() {
		if strings.Contains(lines.Text(), "ready to serve client requests") {
			go io.Copy(io.Discard, log)
			return true
		}
	}
	return false
}

// RunEtcd starts the server and ends it with the test.
func RunEtcd(t testing.TB, cfg *embed.Config) *kubernetes.Client {
	t.Helper()
	if cfg == nil {
		cfg = NewTestConfig(t)
	}
	server := exec.Command(os.Getenv("QUORATE_ACCEPT_SERVER"), flags(cfg)...)
	log, err := server.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		server.Process.Kill()
		server.Wait()
	})
	if !serves(log) {
		t.Fatal("the server has ended")
	}
	tls, err := cfg.ClientTLSInfo.ClientConfig()
	if err != nil {
		t.Fatal(err)
	}
	client, err := kubernetes.New(clientv3.Config{
		TLS: tls, Endpoints: []string{cfg.AdvertiseClientUrls[0].String()}, DialTimeout: 10 * time.Second,
	})
	if err != nil {
		t.Fatal(err)
	}
	recorder := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.KV = storagetesting.NewKVRecorder(client.KV, recorder)
	client.Kubernetes = recorder
	return client
}
