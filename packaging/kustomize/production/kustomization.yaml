# A cluster of three with every component. Edit this directory, or a copy: see docs/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

namespace: lockservice

images:
  - name: lockservice
    newName: lockservice # in your registry

resources:
  - ../../kubernetes

components:
  - ../components/access
  - ../components/http
  - ../components/metrics
  - ../components/cert-manager
  - ../components/prometheus-operator

# The name stays when the policy changes, so the members reload it and are not restarted.
configMapGenerator:
  - name: lockd-access
    files: [access.toml]
    options: { disableNameSuffixHash: true }

# Puts the namespace into the names in the members' certificates.
replacements:
  - source: { kind: Service, name: lockservice, fieldPath: metadata.namespace }
    targets:
      - select: { kind: Certificate, labelSelector: app=lockd }
        fieldPaths: [spec.dnsNames.2, spec.dnsNames.3]
        options: { delimiter: ".", index: 1 }
