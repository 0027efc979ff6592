apiVersion: v2
name: quorate
description: A key-value store with etcd's API, which encrypts and manages its own cluster
type: application
version: 0.1.3
appVersion: "0.1.3"
kubeVersion: ">=1.21.0-0"
