# Has the Prometheus Operator scrape each member. Needs the component `metrics`, and in the secret
# lockservice-prometheus a certificate whose identity may read the metrics.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [pod-monitor.yaml]
