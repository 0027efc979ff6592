// A real etcdutl, built from its published modules. It must accept Quorate's snapshots, and
// Quorate's offline tool is compared with it.
//
//	go build -o ../../../../target/reference-etcd/etcdutl ./etcdutl
package main

import (
	"os"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/etcdutl/v3/etcdutl"
)

func main() {
	root := &cobra.Command{Use: "etcdutl"}
	flags := root.PersistentFlags()
	flags.DurationVar(&etcdutl.FlockTimeout, "timeout", 10*time.Second, "")
	flags.StringVarP(&etcdutl.OutputFormat, "write-out", "w", "simple", "")
	root.AddCommand(
		etcdutl.NewDefragCommand(),
		etcdutl.NewSnapshotCommand(),
		etcdutl.NewHashKVCommand(),
		etcdutl.NewVersionCommand(),
		etcdutl.NewMigrateCommand(),
	)
	if root.Execute() != nil {
		os.Exit(1)
	}
}
