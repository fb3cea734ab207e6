# Enforces the policy `access.toml` of the ConfigMap lockd-access, which the overlay provides. The
# audit log goes to standard output, where the node rotates it: a file could fill the data volume.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: { kind: StatefulSet, name: lockd }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: LOCK_ACCESS, value: /etc/lockd/access/access.toml }
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: LOCK_AUDIT, value: /dev/stdout }
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: { name: access, mountPath: /etc/lockd/access, readOnly: true }
      - op: add
        path: /spec/template/spec/volumes/-
        value: { name: access, configMap: { name: lockd-access } }
