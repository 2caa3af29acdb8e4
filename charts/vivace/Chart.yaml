apiVersion: v2
name: vivace
description: The operator of Vivace, a distributed tracing store, with its CRDs
type: application
version: 0.7.0
appVersion: "0.7.0"
kubeVersion: ">=1.31.0-0"
keywords: [tracing, opentelemetry, tempo, grafana]
