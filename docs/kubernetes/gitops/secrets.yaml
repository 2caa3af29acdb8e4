# Replace each value, and commit the file only encrypted, or as SealedSecrets or ExternalSecrets of these names.
apiVersion: v1
kind: Secret
metadata: {name: s3, namespace: tracing}
stringData: {access_key_id: KEY_ID, access_key_secret: KEY_SECRET}
---
apiVersion: v1
kind: Secret
metadata: {name: redact-key, namespace: tracing}
stringData: {key: HASH_KEY}
---
apiVersion: v1
kind: Secret
metadata: {name: tracing-ca, namespace: tracing}
stringData: {tls.crt: CA_CRT, tls.key: CA_KEY}
---
apiVersion: v1
kind: Secret
metadata: {name: trt-shop-write, namespace: shop}
stringData: {token: WRITE_TOKEN}
---
apiVersion: v1
kind: Secret
metadata: {name: trt-shop-read, namespace: shop}
stringData: {token: READ_TOKEN}
