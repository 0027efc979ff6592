// A hollow node: a real kubelet with a fake container runtime. A process has room for one, because
// kubelets register their metrics globally.
//
// Usage: hollow-node KUBECONFIG FOLDER ADDRESS. The address is also the node's name. Nothing listens
// there: the kubelet's own server is off.
package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	cri "k8s.io/cri-client/pkg"
	"k8s.io/cri-client/pkg/fake"
	"k8s.io/kubernetes/cmd/kubelet/app/options"
	"k8s.io/kubernetes/pkg/kubelet/apis/config"
	cadvisor "k8s.io/kubernetes/pkg/kubelet/cadvisor/testing"
	"k8s.io/kubernetes/pkg/kubelet/cm"
	"k8s.io/kubernetes/pkg/kubemark"
)

// What a node may hold; the scheduler spreads pods long before.
const podsMax = 110

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: hollow-node KUBECONFIG FOLDER ADDRESS")
		os.Exit(2)
	}
	folder, name := os.Args[2], os.Args[3]
	access := must(clientcmd.BuildConfigFromFlags("", os.Args[1]))
	access.ContentType = "application/vnd.kubernetes.protobuf"
	access.QPS, access.Burst = 50, 100
	heartbeat := rest.CopyConfig(access)
	ctx := context.Background()
	check(os.MkdirAll(folder, 0o700))
	endpoint := "unix://" + filepath.Join(folder, "runtime.sock")
	runtime := fake.NewFakeRemoteRuntime()
	check(runtime.Start(endpoint))
	service := must(cri.NewRemoteRuntimeServiceBuilder().
		WithEndpoint(endpoint).WithConnectionTimeout(15 * time.Second).Build(ctx))
	flags, settings := configure(name, folder)
	heartbeat.Timeout = settings.NodeStatusUpdateFrequency.Duration
	heartbeat.QPS = -1
	kubemark.NewHollowKubelet(
		flags, settings,
		kubernetes.NewForConfigOrDie(access),
		kubernetes.NewForConfigOrDie(heartbeat),
		&cadvisor.Fake{NodeName: name},
		runtime.ImageService,
		service,
		cm.NewStubContainerManagerWithDevicePluginResource(v1.ResourceList{}),
	).Run(ctx)
}

func configure(name, folder string) (*options.KubeletFlags, *config.KubeletConfiguration) {
	flags, settings := kubemark.GetHollowKubeletConfig(&kubemark.HollowKubeletOptions{
		NodeName: name,
		MaxPods:  podsMax,
	})
	// It made folders in /tmp, which nobody would remove.
	check(os.RemoveAll(flags.RootDirectory))
	flags.RootDirectory = folder
	settings.StaticPodPath = ""
	settings.PodLogsDir = filepath.Join(folder, "logs")
	settings.EnableServer = false
	settings.Address = "127.0.0.1"
	return flags, settings
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
