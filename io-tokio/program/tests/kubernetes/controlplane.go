package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/keyutil"
)

const (
	nodeCount = 10
	token     = "the-only-user"
	startMax  = 3 * time.Minute
)

// A controlPlane is everything of Kubernetes that runs on the cluster.
type controlPlane struct {
	supervisor *supervisor
	// Where its programs are.
	programs string
	url      string
	client   kubernetes.Interface
	started  []*process
}

func startControlPlane(
	ctx context.Context, s *supervisor, programs string, stores []string,
) (*controlPlane, error) {
	k, err := startControllers(ctx, s, programs, stores)
	if err != nil {
		return nil, err
	}
	return k, k.startNodes(ctx)
}

// startControllers starts the API server and the controller manager.
func startControllers(
	ctx context.Context, s *supervisor, programs string, stores []string,
) (*controlPlane, error) {
	port := freePort()
	k := &controlPlane{supervisor: s, programs: programs}
	k.url = fmt.Sprintf("https://127.0.0.1:%d", port)
	access := &rest.Config{Host: k.url, BearerToken: token, QPS: -1}
	access.Insecure = true
	var err error
	if k.client, err = kubernetes.NewForConfig(access); err != nil {
		return nil, err
	}
	if err := k.writeFiles(); err != nil {
		return nil, err
	}
	if err := k.startServer(ctx, port, stores); err != nil {
		return nil, err
	}
	return k, k.start("kube-controller-manager", "--kubeconfig="+k.path("kubeconfig"),
		"--secure-port=0", "--kube-api-qps=100", "--kube-api-burst=200")
}

func (k *controlPlane) path(name string) string {
	return filepath.Join(k.supervisor.folder, name)
}

// writeFiles writes the credentials of the only user, and the key that signs service accounts.
func (k *controlPlane) writeFiles() error {
	config := api.NewConfig()
	config.Clusters["test"] = &api.Cluster{Server: k.url, InsecureSkipTLSVerify: true}
	config.AuthInfos["admin"] = &api.AuthInfo{Token: token}
	config.Contexts["test"] = &api.Context{Cluster: "test", AuthInfo: "admin"}
	config.CurrentContext = "test"
	if err := clientcmd.WriteToFile(*config, k.path("kubeconfig")); err != nil {
		return err
	}
	users := token + ",admin,admin,system:masters\n"
	if err := os.WriteFile(k.path("users.csv"), []byte(users), 0o600); err != nil {
		return err
	}
	key, err := keyutil.MakeEllipticPrivateKeyPEM()
	if err != nil {
		return err
	}
	return os.WriteFile(k.path("accounts.key"), key, 0o600)
}

func (k *controlPlane) start(program string, arguments ...string) error {
	return k.startAs(program, program, arguments...)
}

func (k *controlPlane) startAs(name, program string, arguments ...string) error {
	started, err := k.supervisor.start(name, filepath.Join(k.programs, program), arguments...)
	if err == nil {
		k.started = append(k.started, started)
	}
	return err
}

func (k *controlPlane) startServer(ctx context.Context, port int, stores []string) error {
	err := k.start("kube-apiserver",
		"--etcd-servers="+strings.Join(stores, ","),
		// The default of five minutes would compact nothing in a run.
		"--etcd-compaction-interval=1m",
		"--bind-address=127.0.0.1",
		"--advertise-address=127.0.0.1",
		// Endpoints may not be on loopback, hence none are written.
		"--endpoint-reconciler-type=none",
		fmt.Sprintf("--secure-port=%d", port),
		"--cert-dir="+k.path("certificates"),
		"--service-cluster-ip-range=10.0.0.0/16",
		"--authorization-mode=RBAC",
		"--token-auth-file="+k.path("users.csv"),
		"--service-account-issuer="+k.url,
		"--service-account-key-file="+k.path("accounts.key"),
		"--service-account-signing-key-file="+k.path("accounts.key"),
	)
	if err != nil {
		return err
	}
	return until(ctx, startMax, "the API server is ready", func(ctx context.Context) error {
		return k.client.Discovery().RESTClient().Get().AbsPath("/readyz").Do(ctx).Error()
	})
}

func (k *controlPlane) startNodes(ctx context.Context) error {
	kubeconfig := k.path("kubeconfig")
	if err := k.start("kube-scheduler", "--kubeconfig="+kubeconfig, "--secure-port=0"); err != nil {
		return err
	}
	for number := range nodeCount {
		address := fmt.Sprintf("127.0.1.%d", number+1)
		folder := k.path("node-" + address)
		err := k.startAs("node-"+address, "hollow-node", kubeconfig, folder, address)
		if err != nil {
			return err
		}
	}
	return until(ctx, startMax, "all nodes are ready", k.checkNodes)
}

func (k *controlPlane) checkNodes(ctx context.Context) error {
	nodes, err := k.client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	ready := 0
	for _, node := range nodes.Items {
		for _, condition := range node.Status.Conditions {
			if condition.Type == v1.NodeReady && condition.Status == v1.ConditionTrue {
				ready++
			}
		}
	}
	if ready < nodeCount {
		return fmt.Errorf("%d of %d nodes are ready", ready, nodeCount)
	}
	return nil
}

func (k *controlPlane) end() {
	for _, started := range k.started {
		started.kill()
	}
}
