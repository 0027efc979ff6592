// A Kubernetes API server. A key is an object, and its value is an annotation.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

// The API server has a client and a watch for each resource, and does not tell their members. With
// eight resources, the fault very likely hits some.
var resources = [keyCount]string{
	"/api/v1/namespaces/default/configmaps",
	"/api/v1/namespaces/default/endpoints",
	"/api/v1/namespaces/default/limitranges",
	"/api/v1/namespaces/default/resourcequotas",
	"/api/v1/namespaces/default/secrets",
	"/api/v1/namespaces/default/serviceaccounts",
	"/apis/coordination.k8s.io/v1/namespaces/default/leases",
	"/apis/networking.k8s.io/v1/namespaces/default/networkpolicies",
}

type kubernetes struct{ web }

type object struct {
	Metadata struct {
		ResourceVersion int64 `json:",string"`
		Annotations     struct{ Value string }
	}
	// Only errors have one.
	Message string
}

func (t *trial) startKubernetes(ctx context.Context, flags ...string) error {
	k := kubernetes{t.web("https://127.0.0.1:6443")}
	command := exec.Command(*kubePath,
		"--etcd-servers=https://"+strings.Join(t.endpoints(), ",https://"),
		"--etcd-cafile="+caFile, "--etcd-certfile="+certFile, "--etcd-keyfile="+keyFile,
		"--client-ca-file="+caFile, "--tls-cert-file="+certFile, "--tls-private-key-file="+keyFile,
		"--service-account-key-file="+certFile, "--service-account-signing-key-file="+keyFile,
		"--service-account-issuer="+k.base, "--service-cluster-ip-range=10.0.0.0/16",
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
		"--endpoint-reconciler-type=none")
	command.Args = append(command.Args, flags...)
	if err := spawn("kube-apiserver", command); err != nil {
		return err
	}
	for _, path := range []string{"/readyz", "/api/v1/namespaces/default"} {
		if err := k.waitFor(ctx, path); err != nil {
			return err
		}
	}
	l := t.addLoad("Kubernetes", 10, put, get)
	l.clients = []client{k}
	for key, resource := range resources {
		created, err := k.request(ctx, "POST", resource, `{"metadata": {"name": "load"}}`)
		if err != nil {
			return err
		}
		go k.watch(ctx, l, key, created.Metadata.ResourceVersion)
	}
	return nil
}

func (k kubernetes) request(ctx context.Context, method, path, body string) (o object, err error) {
	text, err := k.fetch(ctx, method, path, body)
	if err == nil {
		err = json.Unmarshal(text, &o)
	}
	return o, err
}

func (k kubernetes) do(ctx context.Context, c *call) error {
	path := resources[c.Key] + "/load"
	if c.Kind == put {
		patch := fmt.Sprintf(`{"metadata": {"annotations": {"value": %q}}}`, c.Value)
		_, err := k.request(ctx, "PATCH", path, patch)
		return err
	}
	found, err := k.request(ctx, "GET", path, "")
	c.Value = found.Metadata.Annotations.Value
	return err
}

// Resumes, but never lists again: an API server that has to refill its cache loses events.
func (k kubernetes) watch(ctx context.Context, l *load, key int, seen int64) {
	record := l.addWatch(resources[key], key)
	follow := func() error {
		query := fmt.Sprint("?watch=1&fieldSelector=metadata.name=load&resourceVersion=", seen)
		body, err := k.open(ctx, "GET", resources[key]+query, "")
		if err != nil {
			return err
		}
		defer body.Close()
		for lines := json.NewDecoder(body); ; {
			var change struct {
				Type   string
				Object object
			}
			if err := lines.Decode(&change); err != nil {
				return err
			}
			if change.Type != "MODIFIED" {
				return fmt.Errorf("%s: %s", change.Type, change.Object.Message)
			}
			seen = change.Object.Metadata.ResourceVersion
			record(event{seen, change.Object.Metadata.Annotations.Value})
		}
	}
	for ctx.Err() == nil {
		l.onWatchEnded(follow())
		_ = sleep(ctx, time.Second)
	}
}
