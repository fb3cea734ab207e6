# Has cert-manager issue and renew all certificates, in place of the secret lockd-tls.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [ca.yaml, members.yaml, clients.yaml]
patches:
  - path: mounts.yaml
