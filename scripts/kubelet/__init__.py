"""A Kubernetes node with a real kubelet, and what `check-kubernetes` does on it."""
