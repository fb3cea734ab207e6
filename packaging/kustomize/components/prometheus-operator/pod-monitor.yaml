apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: lockd
spec:
  jobLabel: app # monitoring/alerts.yml expects the job `lockd`
  selector:
    matchLabels: { app: lockd }
  podMetricsEndpoints:
    - port: admin
      scheme: https
      tlsConfig:
        serverName: lockservice # no certificate has the address of its pod
        ca: { secret: { name: lockservice-prometheus, key: ca.crt } }
        cert: { secret: { name: lockservice-prometheus, key: tls.crt } }
        keySecret: { name: lockservice-prometheus, key: tls.key }
