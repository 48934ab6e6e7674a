apiVersion: v2
name: assent
description: Assent, a coordination service and replicated key-value store that also serves clients of etcd
type: application
version: 3.0.0
appVersion: 3.0.0
kubeVersion: ">=1.25.0-0"
keywords: [raft, coordination, key-value store, etcd]
