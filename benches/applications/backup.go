// Checks that the backup of the long run is sound, and holds the cluster's last state.

package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	backupFolder = "/run/backup"
	backupURL    = "file://" + backupFolder
)

func (r *longRun) checkBackup(ctx context.Context) error {
	last, err := readAllKeys(ctx, r.steadyLeader.admin, 0)
	if err != nil {
		return err
	}
	// This also waits until the backup has that revision.
	if err := r.runTool(ctx, "backup", "verify", backupURL, "--live"); err != nil {
		return err
	}
	restored, err := readBackup(ctx, last.Header.Revision)
	if err != nil {
		return err
	}
	isEqual := func(a, b *mvccpb.KeyValue) bool { return a.String() == b.String() }
	if !slices.EqualFunc(last.Kvs, restored.Kvs, isEqual) {
		return fmt.Errorf("the backup's %d keys differ from the cluster's %d at revision %d",
			len(restored.Kvs), len(last.Kvs), last.Header.Revision)
	}
	return nil
}

// Restores a revision to a single member on the sandbox's loopback address, and reads it there.
func readBackup(ctx context.Context, revision int64) (*clientv3.GetResponse, error) {
	const dataFlag = "--data-dir=/run/restored"
	err := runQuorate(ctx, "backup", "restore", backupURL, dataFlag, "--keep-revisions",
		fmt.Sprint("--rev=", revision))
	if err != nil {
		return nil, err
	}
	if err := spawn("restored", exec.Command(*quoratePath, dataFlag)); err != nil {
		return nil, err
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{"127.0.0.1:2379"}, Logger: zap.NewNop(),
	})
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return readAllKeys(ctx, client, revision)
}

// The revision 0 is the newest.
func readAllKeys(
	ctx context.Context, member *clientv3.Client, revision int64,
) (response *clientv3.GetResponse, err error) {
	err = waitFor(ctx, "all keys", func(ctx context.Context) (err error) {
		response, err = member.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(revision))
		return err
	})
	return response, err
}

func runQuorate(ctx context.Context, arguments ...string) error {
	command := exec.CommandContext(ctx, *quoratePath, arguments...)
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", command, err, output)
	}
	return nil
}
