package main

import (
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/v3"
)

var stored = []change{
	{2, podsKey + "x", put, 1}, {3, "/registry/secrets/x", put, 1}, {4, podsKey + "x", put, 2},
	{5, podsKey + "y", put, 1}, {6, podsKey + "x", deletion, 0}, {7, podsKey + "y", put, 2},
}

// viewFrom returns what a watcher sees that lists pods at a revision and misses nothing afterwards.
func viewFrom(revision int64) *podView {
	pods := podChanges(stored)
	view := &podView{revision: revision, listed: podsAt(pods, revision)}
	view.add(since(pods, revision+1)...)
	return view
}

func TestPods(t *testing.T) {
	watcher := &podWatcher{}
	expect(t, watcher.check(podChanges(stored)), "no list of pods came")
	short := viewFrom(2)
	short.changes = short.changes[:1]
	watcher.views = []*podView{short, viewFrom(5)}
	if err := watcher.check(podChanges(stored)); err != nil {
		t.Error(err)
	}
	watcher.views = []*podView{short}
	expect(t, watcher.check(podChanges(stored)), "missing, first the ADDED of /registry/pods/y at")
	short.changes = since(podChanges(stored), 5)
	expect(t, watcher.check(podChanges(stored)), "the MODIFIED of /registry/pods/x at revision 4 is")
	watcher.views = []*podView{{revision: 5, listed: map[string]int64{podsKey + "x": 4}}}
	expect(t, watcher.check(podChanges(stored)), "revision 5: /registry/pods/y is missing")
	watcher.views = []*podView{{revision: 7, listed: podsAt(podChanges(stored), 5)}}
	expect(t, watcher.check(podChanges(stored)), "/registry/pods/y is missing as of revision 7")
}

func TestHashes(t *testing.T) {
	hash := func(hash uint32) *clientv3.HashKVResponse {
		return (*clientv3.HashKVResponse)(&etcdserverpb.HashKVResponse{Hash: hash, HashRevision: 9})
	}
	c := &cluster{members: []*member{{name: "a"}, {name: "b"}, {name: "c"}}}
	if err := c.checkHashes([]*clientv3.HashKVResponse{hash(1), hash(1), hash(1)}); err != nil {
		t.Error(err)
	}
	err := c.checkHashes([]*clientv3.HashKVResponse{hash(1), hash(1), hash(2)})
	expect(t, err, "data of members a and c differ at revision 9: hashes 1 and 2")
}
