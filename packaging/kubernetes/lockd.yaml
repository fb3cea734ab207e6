# A cluster of three. It needs the secret lockd-tls and cluster/rollout-policy.yaml: see
# docs/kubernetes.md. After the first apply, `lockc members init` forms the cluster.

# For clients: LOCK_SERVERS=lockservice:5100 reaches a member that is ready.
apiVersion: v1
kind: Service
metadata:
  name: lockservice
spec:
  selector: { app: lockd }
  ports:
    - port: 5100
---
# Gives each member a stable name: lockd-0.lockd, and so on.
apiVersion: v1
kind: Service
metadata:
  name: lockd
spec:
  clusterIP: None
  # The servers must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: lockd }
  ports:
    - port: 5100
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: lockd
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: lockd }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: lockd
spec:
  serviceName: lockd
  replicas: 3
  podManagementPolicy: Parallel # no member is ready before the others run
  # The default is RollingUpdate, which cluster/rollout-policy.yaml pauses while a member is down.
  # Naming the type would drop the default partition, and a deleted pod could come back outdated.
  updateStrategy: {}
  minReadySeconds: 10 # for clients to reconnect before the next member stops
  selector:
    matchLabels: { app: lockd }
  template:
    metadata:
      labels: { app: lockd }
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: lockd }
      terminationGracePeriodSeconds: 40 # for LOCK_DRAIN_TIMEOUT and the handover
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: lockd
          image: lockservice:0.18.0 # built from packaging/Containerfile
          args: [member]
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: LOCK_ADVERTISE, value: "$(POD).lockd:5100" }
            - name: LOCK_SERVERS
              value: lockd-0.lockd:5100,lockd-1.lockd:5100,lockd-2.lockd:5100
            - { name: LOCK_TLS_CERT, value: /etc/lockd/cert.pem }
            - { name: LOCK_TLS_KEY, value: /etc/lockd/key.pem }
            - { name: LOCK_TLS_CA, value: /etc/lockd/trust/ca.pem }
            - { name: LOCK_DRAIN_TIMEOUT, value: 25s }
          ports:
            - containerPort: 5100
          # There is no liveness probe: restarting a server that is slow or cut off helps nobody.
          readinessProbe:
            exec: { command: [lockc, health, --timeout=4s] }
            timeoutSeconds: 5
          resources:
            requests: { cpu: 500m, memory: 512Mi }
            limits: { memory: 512Mi } # lockd refuses locks before it needs more
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/lockd }
            - { name: trust, mountPath: /etc/lockd/trust, readOnly: true }
            # A container sees only its own key. Such mounts change only when the pod is recreated.
            - name: tls
              subPathExpr: $(POD).lockd.pem
              mountPath: /etc/lockd/cert.pem
              readOnly: true
            - name: tls
              subPathExpr: $(POD).lockd-key.pem
              mountPath: /etc/lockd/key.pem
              readOnly: true
      volumes:
        - name: trust
          secret:
            secretName: lockd-tls
            items:
              - { key: ca.pem, path: ca.pem }
        - name: tls
          secret: { secretName: lockd-tls, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 1Gi }
