# The base mounts single files, which Kubernetes never updates: a member would keep its certificate
# until it expires. This mounts a directory, so each container sees the keys of all members.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: lockd
spec:
  template:
    spec:
      containers:
        - name: lockd
          env:
            - name: POD # must come before its uses, and a patch reorders the list
            - { name: LOCK_TLS_CERT, value: /etc/lockd/tls/$(POD).crt }
            - { name: LOCK_TLS_KEY, value: /etc/lockd/tls/$(POD).key }
            - { name: LOCK_TLS_CA, value: /etc/lockd/tls/$(POD)-ca.crt }
          volumeMounts:
            - { mountPath: /etc/lockd/trust, $patch: delete }
            - { mountPath: /etc/lockd/cert.pem, $patch: delete }
            - { mountPath: /etc/lockd/key.pem, $patch: delete }
            - { name: certificates, mountPath: /etc/lockd/tls, readOnly: true }
      volumes:
        - { name: trust, $patch: delete }
        - { name: tls, $patch: delete }
        - name: certificates
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: lockd-0-tls
                  items:
                    - { key: tls.crt, path: lockd-0.crt }
                    - { key: tls.key, path: lockd-0.key }
                    - { key: ca.crt, path: lockd-0-ca.crt }
              - secret:
                  name: lockd-1-tls
                  items:
                    - { key: tls.crt, path: lockd-1.crt }
                    - { key: tls.key, path: lockd-1.key }
                    - { key: ca.crt, path: lockd-1-ca.crt }
              - secret:
                  name: lockd-2-tls
                  items:
                    - { key: tls.crt, path: lockd-2.crt }
                    - { key: tls.key, path: lockd-2.key }
                    - { key: ca.crt, path: lockd-2-ca.crt }
              - secret:
                  name: lockd-3-tls
                  optional: true
                  items:
                    - { key: tls.crt, path: lockd-3.crt }
                    - { key: tls.key, path: lockd-3.key }
                    - { key: ca.crt, path: lockd-3-ca.crt }
              - secret:
                  name: lockd-4-tls
                  optional: true
                  items:
                    - { key: tls.crt, path: lockd-4.crt }
                    - { key: tls.key, path: lockd-4.key }
                    - { key: ca.crt, path: lockd-4-ca.crt }
