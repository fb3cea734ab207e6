# One for each identity in the overlay's access.toml.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: lockservice-app
spec:
  secretName: lockservice-app
  dnsNames: [app]
  usages: [digital signature, client auth]
  privateKey: { algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always }
  issuerRef: { name: lockservice }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: lockservice-operator
spec:
  secretName: lockservice-operator
  dnsNames: [operator]
  usages: [digital signature, client auth]
  privateKey: { algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always }
  issuerRef: { name: lockservice }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: lockservice-prometheus
spec:
  secretName: lockservice-prometheus
  dnsNames: [prometheus]
  usages: [digital signature, client auth]
  privateKey: { algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Always }
  issuerRef: { name: lockservice }
