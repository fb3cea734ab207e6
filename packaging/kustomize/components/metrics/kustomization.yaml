# Serves the metrics and the status page on port 5180 of each pod.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: { kind: StatefulSet, name: lockd }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: LOCK_ADMIN, value: "[::]:5180" }
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: { name: admin, containerPort: 5180 }
