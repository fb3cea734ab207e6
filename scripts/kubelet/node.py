"""Starts Kubernetes on one node: the control plane, containerd, the kubelet, a proxy and DNS.

The current directory takes all state. No process asks for a lower OOM score or a higher limit than
its caller has, so the host need not grant those.
"""

import json
import os
import resource
import secrets
import subprocess
from pathlib import Path
from typing import Any

from . import images
from .commands import run, wait_for_success
from .confinement import ADDRESS, SERVICES

TOOLS = [
    *["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"],
    *["containerd", "ctr", "runc", "kubelet", "kube-proxy", "coredns"],
    *["busybox", "dpkg", "ip", "nft", "openssl"],
]
API = f"https://{ADDRESS}:6443"
PODS = "10.244.0.0/16"

# No volume is used twice.
VOLUMES = 40

# As long as CoreDNS caches in most clusters, so a new pod's name may lead to the old one.
DNS_CACHE_SECONDS = 30


def start() -> None:
    os.environ["KUBECONFIG"] = str(Path("kubeconfig").resolve())
    os.environ["KUBECACHEDIR"] = str(Path("cache").resolve())
    start_control_plane()
    start_containerd()
    start_kubelet()
    start_network()
    add_volumes()
    wait_for_success("kubectl", "wait", "--for=condition=Ready", "node/node")
    wait_for_success("kubectl", "get", "serviceaccount", "default")


def spawn(*command: str) -> None:
    with open(f"log/{command[0]}.log", "w") as log:
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def start_control_plane() -> None:
    token = secrets.token_hex()
    Path("tokens").write_text(f"{token},admin,admin,system:masters\n")
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
        "-subj", "/CN=api", "-addext", f"subjectAltName=IP:{ADDRESS}",
        "-keyout", "api.key", "-out", "api.crt")
    for setting in [
        f"set-cluster test --server={API} --certificate-authority=api.crt --embed-certs",
        f"set-credentials test --token={token}",
        "set-context test --cluster=test --user=test",
        "use-context test",
    ]:
        run("kubectl", "config", *setting.split())
    spawn("etcd", "--data-dir=etcd", "--unsafe-no-fsync")
    spawn("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379",
          f"--advertise-address={ADDRESS}", f"--service-cluster-ip-range={SERVICES}",
          "--tls-cert-file=api.crt", "--tls-private-key-file=api.key",
          "--token-auth-file=tokens", "--authorization-mode=RBAC",
          "--kubelet-preferred-address-types=InternalIP", f"--service-account-issuer={API}",
          "--service-account-key-file=api.crt", "--service-account-signing-key-file=api.key")
    wait_for_success("kubectl", "get", "--raw=/readyz")
    alone = ["--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect=false"]
    spawn("kube-scheduler", *alone)
    spawn("kube-controller-manager", *alone, "--use-service-account-credentials",
          "--root-ca-file=api.crt", f"--flex-volume-plugin-dir={Path.cwd()}/flex")


def start_containerd() -> None:
    addresses = {"type": "host-local", "subnet": PODS, "routes": [{"dst": "0.0.0.0/0"}]}
    links = {"type": "ptp", "ipam": addresses}
    network = {"cniVersion": "0.4.0", "name": "pods", "plugins": [links]}
    Path("cni").mkdir()
    Path("cni/pods.conflist").write_text(json.dumps(network))
    Path("containerd.toml").write_text(f"""
        version = 2
        disabled_plugins = ["io.containerd.internal.v1.opt"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{images.PAUSE}"
        restrict_oom_score_adj = true
        cni = {{ bin_dir = "{os.environ["CNI_PATH"]}", conf_dir = "{Path.cwd()}/cni" }}
    """)
    spawn("containerd", "--config=containerd.toml")
    wait_for_success("ctr", "version")
    images.load_pause(Path.cwd())


def start_kubelet() -> None:
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
        "clusterDNS": [ADDRESS],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        # Only the node's own network reaches it.
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        # It neither changes the host, nor judges the host's disk and memory.
        "protectKernelDefaults": True,
        "oomScoreAdj": 0,
        "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
        "cgroupsPerQOS": False,
        "enforceNodeAllocatable": [],
        "makeIPTablesUtilChains": False,
        "volumePluginDir": f"{Path.cwd()}/flex",
        "evictionHard": {"memory.available": "0%"},
        "imageGCHighThresholdPercent": 100,
        "failSwapOn": False,
    }
    Path("kubelet.json").write_text(json.dumps(config))
    spawn("kubelet", "--config=kubelet.json", "--kubeconfig=kubeconfig", f"--node-ip={ADDRESS}")


def start_network() -> None:
    # A zero leaves the host's sysctl as it is.
    conntrack = ["max-per-core", "tcp-timeout-established", "tcp-timeout-close-wait"]
    spawn("kube-proxy", "--kubeconfig=kubeconfig", "--proxy-mode=nftables", "--oom-score-adj=0",
          f"--cluster-cidr={PODS}", *(f"--conntrack-{it}=0" for it in conntrack))
    Path("Corefile").write_text(f"""
        cluster.local {{
            bind {ADDRESS}
            cache {DNS_CACHE_SECONDS}
            kubernetes {{
                kubeconfig kubeconfig test
                ttl {DNS_CACHE_SECONDS}
            }}
        }}
        . {{
            bind {ADDRESS}
            template ANY ANY {{
                rcode NXDOMAIN
            }}
        }}
    """)
    spawn("coredns", "-conf", "Corefile")


def add_volumes() -> None:
    is_default = {"storageclass.kubernetes.io/is-default-class": "true"}
    objects: list[dict[str, Any]] = [{
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": is_default},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    }]
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node"]}
    for number in range(VOLUMES):
        directory = Path(f"volumes/{number}").resolve()
        directory.mkdir(parents=True)
        objects.append({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": f"volume-{number}"},
            "spec": {
                "storageClassName": "local",
                "capacity": {"storage": "1Gi"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": str(directory)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
            },
        })
    listed = {"apiVersion": "v1", "kind": "List", "items": objects}
    run("kubectl", "create", "--filename=-", stdin=json.dumps(listed))
