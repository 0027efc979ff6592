package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
)

const (
	namespace       = "default"
	deploymentCount = 6
	podsEach        = 50
	// Number of ConfigMaps, and of Secrets.
	dataCount = 40
	// Limit of one step of all deployments.
	stepMax = 6 * time.Minute
	// Limit of one request, with its repetitions while a member is down.
	requestMax = time.Minute
)

func imageOf(version int) string {
	return fmt.Sprintf("app:%d", version)
}

func deploymentOf(number int) *appsv1.Deployment {
	labels := map[string]string{"app": fmt.Sprintf("app-%d", number)}
	replicas, noToken := int32(podsEach), false
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: labels["app"]},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas,
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: v1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec: v1.PodSpec{
					AutomountServiceAccountToken: &noToken,
					Containers:                   []v1.Container{{Name: "app", Image: imageOf(1)}},
				},
			},
		},
	}
}

// noise returns 1 to 20 kB that cannot be compressed.
func noise(number int) map[string][]byte {
	data := make([]byte, 1_000+19_000*number/(dataCount-1))
	rand.Read(data)
	return map[string][]byte{"data": data}
}

func deploy(ctx context.Context, client kubernetes.Interface) error {
	for number := range dataCount {
		name := metav1.ObjectMeta{Name: fmt.Sprintf("data-%d", number)}
		config := &v1.ConfigMap{ObjectMeta: name, BinaryData: noise(number)}
		_, err := client.CoreV1().ConfigMaps(namespace).Create(ctx, config, metav1.CreateOptions{})
		if err != nil {
			return err
		}
		secret := &v1.Secret{ObjectMeta: name, Data: noise(number)}
		_, err = client.CoreV1().Secrets(namespace).Create(ctx, secret, metav1.CreateOptions{})
		if err != nil {
			return err
		}
	}
	for number := range deploymentCount {
		_, err := client.AppsV1().Deployments(namespace).
			Create(ctx, deploymentOf(number), metav1.CreateOptions{})
		if err != nil {
			return err
		}
	}
	return waitUntilRolled(ctx, client, 1)
}

// roll moves all pods to a new version, and writes all data anew.
func roll(ctx context.Context, client kubernetes.Interface, version int) error {
	image := fmt.Sprintf(
		`{"spec":{"template":{"spec":{"containers":[{"name":"app","image":%q}]}}}}`, imageOf(version))
	for number := range deploymentCount {
		name := fmt.Sprintf("app-%d", number)
		err := until(ctx, requestMax, "update of "+name, func(ctx context.Context) error {
			_, err := client.AppsV1().Deployments(namespace).Patch(ctx, name,
				types.StrategicMergePatchType, []byte(image), metav1.PatchOptions{})
			return err
		})
		if err != nil {
			return err
		}
	}
	for number := range dataCount {
		if err := renewData(ctx, client, number); err != nil {
			return err
		}
	}
	return waitUntilRolled(ctx, client, version)
}

func renewData(ctx context.Context, client kubernetes.Interface, number int) error {
	name := fmt.Sprintf("data-%d", number)
	config, err := json.Marshal(map[string]any{"binaryData": noise(number)})
	if err != nil {
		return err
	}
	secret, err := json.Marshal(map[string]any{"data": noise(number)})
	if err != nil {
		return err
	}
	return until(ctx, requestMax, "update of "+name, func(ctx context.Context) error {
		_, err := client.CoreV1().ConfigMaps(namespace).
			Patch(ctx, name, types.MergePatchType, config, metav1.PatchOptions{})
		if err != nil {
			return err
		}
		_, err = client.CoreV1().Secrets(namespace).
			Patch(ctx, name, types.MergePatchType, secret, metav1.PatchOptions{})
		return err
	})
}

func waitUntilRolled(ctx context.Context, client kubernetes.Interface, version int) error {
	what := "all pods run " + imageOf(version)
	return until(ctx, stepMax, what, func(ctx context.Context) error {
		list, err := client.AppsV1().Deployments(namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		if len(list.Items) != deploymentCount {
			return fmt.Errorf("%d of %d deployments exist", len(list.Items), deploymentCount)
		}
		for _, one := range list.Items {
			is := one.Status
			if is.ObservedGeneration != one.Generation || is.Replicas != podsEach ||
				is.UpdatedReplicas != podsEach || is.AvailableReplicas != podsEach {
				return fmt.Errorf("%s has %d pods, %d of them updated and %d available; wanted: %d",
					one.Name, is.Replicas, is.UpdatedReplicas, is.AvailableReplicas, podsEach)
			}
		}
		return nil
	})
}

func deleteAll(ctx context.Context, client kubernetes.Interface) error {
	core, now, all := client.CoreV1(), metav1.DeleteOptions{}, metav1.ListOptions{}
	background := metav1.DeletePropagationBackground
	now.PropagationPolicy = &background
	if err := client.AppsV1().Deployments(namespace).DeleteCollection(ctx, now, all); err != nil {
		return err
	}
	if err := core.ConfigMaps(namespace).DeleteCollection(ctx, now, all); err != nil {
		return err
	}
	if err := core.Secrets(namespace).DeleteCollection(ctx, now, all); err != nil {
		return err
	}
	return until(ctx, stepMax, "no pod is left", func(ctx context.Context) error {
		pods, err := core.Pods(namespace).List(ctx, all)
		if err == nil && len(pods.Items) > 0 {
			err = fmt.Errorf("%d pods are left", len(pods.Items))
		}
		return err
	})
}
