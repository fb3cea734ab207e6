# Serves the HTTP API at https://lockservice:5190.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: { kind: StatefulSet, name: lockd }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: LOCK_HTTP, value: "[::]:5190" }
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: { name: https, containerPort: 5190 }
  # A Service with several ports must name each.
  - target: { kind: Service, name: lockservice }
    patch: |
      - op: add
        path: /spec/ports/0/name
        value: lockd
      - op: add
        path: /spec/ports/-
        value: { name: https, port: 5190 }
