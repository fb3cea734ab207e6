# A CA for this cluster alone. Whoever may create a Certificate in this namespace can get any
# identity.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: lockservice-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: lockservice-ca
spec:
  isCA: true
  commonName: lockservice CA
  secretName: lockservice-ca
  duration: 87600h # ten years
  # With a new key, certificates from before and after its renewal would not trust each other.
  privateKey: { algorithm: ECDSA, encoding: PKCS8, rotationPolicy: Never }
  issuerRef: { name: lockservice-self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: lockservice
spec:
  ca: { secretName: lockservice-ca }
