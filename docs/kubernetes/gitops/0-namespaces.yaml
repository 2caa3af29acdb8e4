apiVersion: v1
kind: Namespace
metadata: {name: tracing}
---
apiVersion: v1
kind: Namespace
metadata:
  name: shop
  labels: {tracing.example.com/tenant: "true"}
