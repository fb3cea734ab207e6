# Each member has its own, so that removing a member ends its rights. The overlay replaces
# `default` by its namespace. The last two are for a cluster that grows to five.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: lockd-0
  labels: { app: lockd }
spec:
  secretName: lockd-0-tls
  dnsNames:
    - lockd-0.lockd
    - lockservice
    - lockservice.default.svc
    - lockservice.default.svc.cluster.local
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always }
  issuerRef: { name: lockservice }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: lockd-1
  labels: { app: lockd }
spec:
  secretName: lockd-1-tls
  dnsNames:
    - lockd-1.lockd
    - lockservice
    - lockservice.default.svc
    - lockservice.default.svc.cluster.local
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always }
  issuerRef: { name: lockservice }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: lockd-2
  labels: { app: lockd }
spec:
  secretName: lockd-2-tls
  dnsNames:
    - lockd-2.lockd
    - lockservice
    - lockservice.default.svc
    - lockservice.default.svc.cluster.local
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always }
  issuerRef: { name: lockservice }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: lockd-3
  labels: { app: lockd }
spec:
  secretName: lockd-3-tls
  dnsNames:
    - lockd-3.lockd
    - lockservice
    - lockservice.default.svc
    - lockservice.default.svc.cluster.local
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always }
  issuerRef: { name: lockservice }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: lockd-4
  labels: { app: lockd }
spec:
  secretName: lockd-4-tls
  dnsNames:
    - lockd-4.lockd
    - lockservice
    - lockservice.default.svc
    - lockservice.default.svc.cluster.local
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always }
  issuerRef: { name: lockservice }
