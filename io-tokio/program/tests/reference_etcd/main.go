// A real etcd, built from its published modules, with which the acceptance tests compare Quorate.
//
//	go build -o ../../../../target/reference-etcd/etcd .
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	etcdmain.Main(os.Args)
}
