// A real etcdctl of the reference version, built from its published modules.
//
//	go build -o ../../../../target/reference-etcd/etcdctl ./etcdctl
package main

import "go.etcd.io/etcd/etcdctl/v3/ctlv3"

func main() {
	ctlv3.MustStart()
}
