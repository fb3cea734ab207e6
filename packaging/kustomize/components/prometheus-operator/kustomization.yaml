# Has the Prometheus Operator scrape each member. Needs the component `metrics`, and an
# administrator's certificate in the secret lockservice-prometheus.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [pod-monitor.yaml]
