apiVersion: v2
name: cairn
description: A small, verifiable storage cluster with S3, etcd's API, block volumes and a transparency log
type: application
version: 0.11.0
appVersion: "0.11.0"
kubeVersion: ">=1.27.0-0"
