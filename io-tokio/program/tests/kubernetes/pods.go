package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
)

// Where the API server keeps pods.
const podsKey = "/registry/pods/"

// A podWatcher follows all pods on the API server: it lists them, and watches from there on. If the
// API server no longer has the next changes, as after a long election, it begins again.
type podWatcher struct {
	name string

	mutex sync.Mutex
	views []*podView
}

// A podView is a list, and the changes after it.
type podView struct {
	revision int64
	// Revisions by key.
	listed map[string]int64
	history
}

func (w *podWatcher) run(ctx context.Context, client kubernetes.Interface) {
	for ; ctx.Err() == nil; pause(ctx, 100*time.Millisecond) {
		view, err := listPods(ctx, client)
		if err != nil {
			continue
		}
		w.mutex.Lock()
		w.views = append(w.views, view)
		w.mutex.Unlock()
		if err := view.follow(ctx, client); err != nil {
			progress("%s lists all again: %v", w.name, err)
		}
	}
}

func listPods(ctx context.Context, client kubernetes.Interface) (*podView, error) {
	pods, err := client.CoreV1().Pods("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	view := &podView{listed: map[string]int64{}}
	for _, pod := range pods.Items {
		if view.listed[keyOf(&pod)], err = revisionOf(pod.ResourceVersion); err != nil {
			return nil, err
		}
	}
	view.revision, err = revisionOf(pods.ResourceVersion)
	return view, err
}

func keyOf(pod *v1.Pod) string {
	return podsKey + pod.Namespace + "/" + pod.Name
}

func revisionOf(resourceVersion string) (int64, error) {
	return strconv.ParseInt(resourceVersion, 10, 64)
}

// follow returns an error when the API server no longer has the next changes.
func (v *podView) follow(ctx context.Context, client kubernetes.Interface) error {
	seen := v.revision
	for ; ctx.Err() == nil; pause(ctx, 100*time.Millisecond) {
		options := metav1.ListOptions{ResourceVersion: fmt.Sprint(seen)}
		watching, err := client.CoreV1().Pods("").Watch(ctx, options)
		if err == nil {
			seen, err = v.receive(watching, seen)
		}
		if errors.IsGone(err) || errors.IsResourceExpired(err) {
			return err
		}
	}
	return nil
}

// receive returns the revision seen last when the watch ends.
func (v *podView) receive(watching watch.Interface, seen int64) (int64, error) {
	defer watching.Stop()
	for event := range watching.ResultChan() {
		pod, isPod := event.Object.(*v1.Pod)
		if !isPod {
			return seen, errors.FromObject(event.Object)
		}
		revision, err := revisionOf(pod.ResourceVersion)
		if err != nil {
			return seen, err
		}
		seen = revision
		v.add(change{revision: revision, key: keyOf(pod), kind: string(event.Type)})
	}
	return seen, nil
}

// podChanges returns what the API server shows of the store's changes.
func podChanges(changes []change) []change {
	var pods []change
	for _, one := range changes {
		if !strings.HasPrefix(one.key, podsKey) {
			continue
		}
		kind := watch.Modified
		switch {
		case one.kind == deletion:
			kind = watch.Deleted
		case one.version == 1:
			kind = watch.Added
		}
		pods = append(pods, change{revision: one.revision, key: one.key, kind: string(kind)})
	}
	return pods
}

// check compares everything seen with all changes of pods.
func (w *podWatcher) check(pods []change) error {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if len(w.views) == 0 {
		return fmt.Errorf("no list of pods came")
	}
	for number, view := range w.views {
		if err := checkListed(view.listed, podsAt(pods, view.revision)); err != nil {
			return fmt.Errorf("list at revision %d: %w", view.revision, err)
		}
		seen, wanted := view.all(), since(pods, view.revision+1)
		if isLast := number == len(w.views)-1; !isLast {
			wanted = wanted[:min(len(seen), len(wanted))]
		}
		if err := checkEqual(seen, wanted); err != nil {
			return err
		}
	}
	return nil
}

// count returns the number of changes seen.
func (w *podWatcher) count() int {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	count := 0
	for _, view := range w.views {
		count += len(view.all())
	}
	return count
}

// podsAt returns the revisions of the pods that existed at a revision.
func podsAt(pods []change, revision int64) map[string]int64 {
	alive := map[string]int64{}
	for _, one := range pods {
		switch {
		case one.revision > revision:
			return alive
		case one.kind == string(watch.Deleted):
			delete(alive, one.key)
		default:
			alive[one.key] = one.revision
		}
	}
	return alive
}

func checkListed(listed, wanted map[string]int64) error {
	for _, key := range slices.Sorted(maps.Keys(wanted)) {
		if listed[key] != wanted[key] {
			return fmt.Errorf("%s is missing as of revision %d", key, wanted[key])
		}
	}
	if len(listed) > len(wanted) {
		return fmt.Errorf("%d pods are listed, but %d existed", len(listed), len(wanted))
	}
	return nil
}
