apiVersion: v2
name: slotcore
description: A slotcore cluster, a failover group, or a primary with replicas behind Redis Sentinel and HAProxy
type: application
# Both are the version of Cargo.toml. tools/kubernetes-manifests checks that.
version: 0.17.0
appVersion: "0.17.0"
kubeVersion: ">=1.27.0-0"
