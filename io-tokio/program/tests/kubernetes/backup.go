package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
)

// The namespace that is deleted. Its pods need no nodes: it is their controllers that are tested.
const shop = "shop"

// A backupRun undoes the deletion of a namespace, and then restores the whole cluster, while one
// API server and one controller manager keep running.
type backupRun struct {
	*run
	server, url string
	// Lists the names of the ConfigMaps in a cache like those of controllers.
	cached func() []string
}

func (r *run) passWithBackup(server, programs string) (err error) {
	b := &backupRun{run: r, server: server, url: "file://" + filepath.Join(r.supervisor.folder, "backup")}
	progress("three members of %s start, with a backup", server)
	if r.cluster, err = startCluster(r.ctx, r.supervisor, server, "--backup-url="+b.url); err != nil {
		return err
	}
	if r.kubernetes, err = startControllers(r.ctx, r.supervisor, programs, r.cluster.urls()); err != nil {
		return err
	}
	factory := informers.NewSharedInformerFactoryWithOptions(r.kubernetes.client, 0,
		informers.WithNamespace(shop))
	b.cached = factory.Core().V1().ConfigMaps().Informer().GetStore().ListKeys
	factory.Start(r.ctx.Done())
	for _, step := range []func() error{b.fill, b.undoDeletion, b.restoreAll} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (b *backupRun) fill() error {
	core, create := b.kubernetes.client.CoreV1(), metav1.CreateOptions{}
	name := metav1.ObjectMeta{Name: shop}
	if _, err := core.Namespaces().Create(b.ctx, &v1.Namespace{ObjectMeta: name}, create); err != nil {
		return err
	}
	if _, err := core.Secrets(shop).Create(b.ctx, &v1.Secret{ObjectMeta: name, Data: noise(0)}, create); err != nil {
		return err
	}
	service := &v1.Service{ObjectMeta: name, Spec: v1.ServiceSpec{Ports: []v1.ServicePort{{Port: 80}}}}
	if _, err := core.Services(shop).Create(b.ctx, service, create); err != nil {
		return err
	}
	if _, err := b.kubernetes.client.AppsV1().Deployments(shop).Create(b.ctx, deploymentOf(0), create); err != nil {
		return err
	}
	if err := b.addConfig("settings"); err != nil {
		return err
	}
	return b.waitForPods(podsEach)
}

func (b *backupRun) undoDeletion() error {
	before, revision, err := b.observe()
	if err != nil {
		return err
	}
	progress("namespace %s with %d objects is deleted", shop, len(before))
	namespaces := b.kubernetes.client.CoreV1().Namespaces()
	if err := namespaces.Delete(b.ctx, shop, metav1.DeleteOptions{}); err != nil {
		return err
	}
	err = until(b.ctx, stepMax, "the namespace is gone", func(ctx context.Context) error {
		if _, err := namespaces.Get(ctx, shop, metav1.GetOptions{}); !errors.IsNotFound(err) {
			return fmt.Errorf("it is still there: %v", err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if _, err := b.cluster.client.Compact(b.ctx, revision+1); err != nil {
		return err
	}
	progress("the deletion is undone from the backup")
	err = b.tool("undo", b.url, "--namespace="+shop, fmt.Sprintf("--to-rev=%d", revision), "--do",
		"--endpoints="+strings.Join(b.cluster.urls(), ","))
	if err != nil {
		return err
	}
	// A controller that disagreed would delete something meanwhile.
	pause(b.ctx, 10*time.Second)
	if err := b.waitForObjects(before); err != nil {
		return err
	}
	return b.scale(podsEach + 5)
}

func (b *backupRun) restoreAll() error {
	before, revision, err := b.observe()
	if err != nil {
		return err
	}
	configs := b.kubernetes.client.CoreV1().ConfigMaps(shop)
	if err := configs.Delete(b.ctx, "settings", metav1.DeleteOptions{}); err != nil {
		return err
	}
	if err := b.addConfig("later"); err != nil {
		return err
	}
	if err := b.scale(3); err != nil {
		return err
	}
	if err := b.waitForCache("later", "settings"); err != nil {
		return err
	}
	pause(b.ctx, 2*time.Second)
	progress("all members lose their disks, and are restored to revision %d", revision)
	if err := b.restoreMembers(revision); err != nil {
		return err
	}
	if err := b.waitForCache("settings", "later"); err != nil {
		return err
	}
	progress("the controller replaces all pods, in their restored number")
	err = until(b.ctx, requestMax, "pods are deleted", func(ctx context.Context) error {
		pods := b.kubernetes.client.CoreV1().Pods(shop)
		return pods.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{})
	})
	if err != nil {
		return err
	}
	if err := b.waitForPods(podsEach + 5); err != nil {
		return err
	}
	after, _, err := b.observe()
	if err == nil && after["configmaps/settings"] != before["configmaps/settings"] {
		err = fmt.Errorf("the ConfigMap is not the restored one")
	}
	return err
}

func (b *backupRun) restoreMembers(revision int64) error {
	for _, m := range b.cluster.members {
		m.process.kill()
	}
	for _, m := range b.cluster.members {
		if err := os.RemoveAll(m.folder); err != nil {
			return err
		}
		err := b.tool("restore", b.url, fmt.Sprintf("--rev=%d", revision), "--name="+m.name,
			"--data-dir="+m.folder, "--initial-advertise-peer-urls="+m.peerURL,
			"--initial-cluster="+b.cluster.peers())
		if err != nil {
			return err
		}
	}
	return b.cluster.startAll(b.ctx)
}

func (b *backupRun) tool(arguments ...string) error {
	command := exec.CommandContext(b.ctx, b.server, append([]string{"backup"}, arguments...)...)
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("backup %s: %w\n%s", arguments[0], err, output)
	}
	return nil
}

func (b *backupRun) addConfig(name string) error {
	config := &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, BinaryData: noise(0)}
	_, err := b.kubernetes.client.CoreV1().ConfigMaps(shop).Create(b.ctx, config, metav1.CreateOptions{})
	return err
}

func (b *backupRun) scale(pods int) error {
	patch := fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, pods)
	_, err := b.kubernetes.client.AppsV1().Deployments(shop).
		Patch(b.ctx, deploymentOf(0).Name, types.MergePatchType, patch, metav1.PatchOptions{})
	if err != nil {
		return err
	}
	return b.waitForPods(pods)
}

func (b *backupRun) waitForPods(count int) error {
	return until(b.ctx, stepMax, "pods are created", func(ctx context.Context) error {
		pods, err := b.kubernetes.client.CoreV1().Pods(shop).List(ctx, metav1.ListOptions{})
		if err == nil && len(pods.Items) != count {
			err = fmt.Errorf("there are %d of %d", len(pods.Items), count)
		}
		return err
	})
}

func (b *backupRun) waitForCache(present, absent string) error {
	return until(b.ctx, stepMax, "a cache follows", func(context.Context) error {
		names := strings.Join(b.cached(), " ")
		if !strings.Contains(names, present) || strings.Contains(names, absent) {
			return fmt.Errorf("it has %s", names)
		}
		return nil
	})
}

func (b *backupRun) waitForObjects(wanted map[string]types.UID) error {
	return until(b.ctx, requestMax, "the same objects are back", func(context.Context) error {
		found, _, err := b.observe()
		if err == nil && !maps.Equal(found, wanted) {
			err = fmt.Errorf("there are %v, and were %v", found, wanted)
		}
		return err
	})
}

// observe returns the identities of the namespace's objects, and a revision that has them.
func (b *backupRun) observe() (map[string]types.UID, int64, error) {
	found := map[string]types.UID{}
	for group, kinds := range map[string][]string{
		"/api/v1":       {"pods", "configmaps", "secrets", "services", "serviceaccounts"},
		"/apis/apps/v1": {"deployments", "replicasets"},
	} {
		for _, kind := range kinds {
			request := b.kubernetes.client.Discovery().RESTClient().Get()
			text, err := request.AbsPath(group, "namespaces", shop, kind).DoRaw(b.ctx)
			var list metav1.PartialObjectMetadataList
			if err == nil {
				err = json.Unmarshal(text, &list)
			}
			if err != nil {
				return nil, 0, err
			}
			for _, item := range list.Items {
				found[kind+"/"+item.Name] = item.UID
			}
		}
	}
	answer, err := b.cluster.client.Get(b.ctx, "any")
	if err != nil {
		return nil, 0, err
	}
	return found, answer.Header.Revision, nil
}
