"""One installation in a namespace, as a reader of the manual operates it, and its clients."""

import json
import os
import re
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

from . import images
from .commands import TIMEOUT_SECONDS, run, wait_until

REPOSITORY = Path(__file__).resolve().parents[2]
MANIFEST = "packaging/kubernetes/lockd.yaml"

# What each pod requests, so that all fit on two cores. It is also the pod's weight.
CPU = "60m"

# The default lease of a holder.
LEASE_SECONDS = 10


def block(marker: str, page: str = "kubernetes.md") -> str:
    """Returns the one block of code on a page that contains `marker`."""
    blocks = (REPOSITORY / "docs" / page).read_text().split("```")[1::2]
    found = [it.partition("\n")[2] for it in blocks if marker in it]
    assert len(found) == 1, f"{page} has {len(found)} blocks with `{marker}`"
    return found[0]


def for_one_node(manifest: str) -> str:
    """Lets all members share a small node."""
    manifest = re.sub(r"^ {6}affinity:\n( {8}.*\n)+", "", manifest, flags=re.M)
    return re.sub(r"requests: \{ cpu.*", f"requests: {{ cpu: {CPU}, memory: 1Mi }}", manifest)


class Site:
    """A copy of the repository's files, and a current namespace."""

    def __init__(self, namespace: str) -> None:
        self.namespace = namespace
        self.directory = Path("sites", namespace).resolve()
        shutil.copytree(REPOSITORY / "packaging", self.directory / "packaging")
        self.manifest = self.directory / MANIFEST
        self.manifest.write_text(for_one_node(self.manifest.read_text()))
        config = shutil.copy(os.environ["KUBECONFIG"], self.directory)
        self.env = ["env", f"KUBECONFIG={config}"]
        self.kubectl("config", "set-context", "--current", f"--namespace={namespace}")
        self.clients: list[Client] = []

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run(*self.env, "kubectl", *arguments, stdin=stdin, cwd=self.directory)

    def shell(self, script: str) -> str:
        return run(*self.env, "bash", "-ec", script, cwd=self.directory)

    def follow(self, *markers: str) -> None:
        """Runs blocks of the manual, with this namespace where the page says to replace one."""
        for marker in markers:
            self.shell(block(marker).replace(".default.", f".{self.namespace}."))

    def create_namespace(self, name: str) -> None:
        self.kubectl("create", "namespace", name)
        self.kubectl("label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")

    def edit(self, path: str, pattern: str, new: str) -> None:
        file = self.directory / path
        text, count = re.subn(pattern, new, file.read_text())
        assert count > 0, f"{path} lacks `{pattern}`"
        file.write_text(text)

    def get(self, what: str, path: str) -> str:
        return self.kubectl("get", what, f"--output=jsonpath={{{path}}}")

    def lockc(self, *arguments: str) -> str:
        return self.kubectl("exec", "lockd-0", "--", "lockc", *arguments)

    def wait_until_whole(self, members: int = 3) -> Any:
        """Returns the status."""
        def is_whole() -> bool:
            status.update(json.loads(self.lockc("status", "--json")))
            return bool(status["whole"]) and len(status["servers"]) == members

        status: dict[str, Any] = {}
        self.wait_until_available(members)
        wait_until(f"{members} members are whole", is_whole)
        return status

    def wait_until_available(self, count: int) -> None:
        def is_reached() -> bool:
            return self.get("statefulset/lockd", ".status.availableReplicas") == str(count)

        wait_until(f"{count} pods are available", is_reached)

    def pod_ids(self) -> set[str]:
        """Those of the members' pods that nobody has begun to delete."""
        pods = json.loads(self.kubectl("get", "pods", "--selector=app=lockd", "--output=json"))
        each = (it["metadata"] for it in pods["items"])
        return {it["uid"] for it in each if "deletionTimestamp" not in it}

    def expect_no_replacement(self) -> None:
        """Gives something that must not happen the time to happen."""
        before = self.pod_ids()
        time.sleep(LEASE_SECONDS)
        assert len(before) == 3 and self.pod_ids() == before, "a pod was replaced"

    def signal(self, pod: str, name: str) -> None:
        container = self.get(f"pod/{pod}", ".status.containerStatuses[0].containerID")
        run(*images.CTR, "task", "kill", "--signal", name, container.partition("://")[2])

    def start_rollout(self, *options: str) -> "Rollout":
        return Rollout(self, options)

    def add_clients(self, identity: str = "client") -> None:
        """Starts a holder and a waiter in this namespace, and in another."""
        other = f"{self.namespace}-other"
        self.create_namespace(other)
        self.clients = [Client(self, it, identity) for it in [self.namespace, other]]
        for client in self.clients:
            client.contend()

    def expect_undisturbed_clients(self) -> None:
        for client in self.clients:
            assert (events := client.events()) == ["holder granted"], (client.namespace, events)


class Rollout:
    """A run of the script `packaging/kubernetes/rollout`."""

    def __init__(self, site: Site, options: tuple[str, ...]) -> None:
        self.log = site.directory / f"rollout-{time.monotonic_ns()}.log"
        command = [*site.env, "packaging/kubernetes/rollout", *options]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, cwd=site.directory, stdout=log, stderr=log)

    def wait_for(self, text: str) -> None:
        wait_until(f"the rollout says `{text}`", lambda: text in self.log.read_text())

    def expect_exit(self, code: int) -> None:
        assert self.process.wait(TIMEOUT_SECONDS) == code, self.log.read_text()


class Client:
    """A pod with `lockc` and a shell, which has the manual's settings for its namespace."""

    def __init__(self, site: Site, namespace: str, identity: str) -> None:
        self.site = site
        self.namespace = namespace
        files = {"tls.crt": f"{identity}.pem", "tls.key": f"{identity}-key.pem", "ca.crt": "ca.pem"}
        sources = [f"--from-file={key}=tls/{file}" for key, file in files.items()]
        self.kubectl("create", "secret", "generic", "client", *sources)
        pod = json.dumps(client_pod())
        if namespace != site.namespace:
            fields = re.sub(r"\bdefault\.", f"{site.namespace}.", block("name: LOCK_SERVERS"))
            patch = ["patch", "--local", "--filename=-", f"--patch={fields}", "--output=json"]
            pod = self.kubectl(*patch, stdin=pod)
        wait_until("the pod is accepted", lambda: self.kubectl("create", "--filename=-", stdin=pod))
        self.kubectl("wait", "--for=condition=Ready", "pod/client", f"--timeout={TIMEOUT_SECONDS}s")

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.site.kubectl(f"--namespace={self.namespace}", *arguments, stdin=stdin)

    def shell(self, script: str) -> str:
        return self.kubectl("exec", "client", "--", "sh", "-ec", script)

    def hold(self, locks: dict[str, str]) -> None:
        """Starts a `lockc run` for each role and its lock. Each notes its grant and its end."""
        def run_under(role: str, lock: str) -> str:
            note = f"echo $PPID >/tmp/{role}.pid; echo {role} granted >>/tmp/events"
            job = f"{note}; exec sleep infinity"
            both = f"lockc run {lock} -- sh -c '{job}' || :; echo {role} ended >>/tmp/events"
            return f"({both}) </dev/null >>/tmp/log 2>&1 &"

        self.shell("\n".join(run_under(*it) for it in locks.items()))

    def contend(self) -> None:
        lock = f"app/{self.namespace}"
        self.hold({"holder": lock})
        wait_until("the holder has its lock", self.events)
        self.hold({"waiter": lock})
        wait_until("the waiter waits", lambda: "1 waits" in self.shell(f"lockc show {lock}"))

    def events(self) -> list[str]:
        return self.shell("touch /tmp/events; cat /tmp/events").splitlines()


def client_pod() -> dict[str, Any]:
    variables = {
        "LOCK_SERVERS": "lockservice:5100",
        "LOCK_TLS_CA": "/tls/ca.crt",
        "LOCK_TLS_CERT": "/tls/tls.crt",
        "LOCK_TLS_KEY": "/tls/tls.key",
    }
    container = {
        "name": "app",
        "image": images.CLIENT,
        "command": ["sleep", "infinity"],
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "resources": {"requests": {"cpu": CPU}},
        "volumeMounts": [{"name": "tls", "mountPath": "/tls"}],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    spec = {
        "containers": [container],
        "volumes": [{"name": "tls", "secret": {"secretName": "client", "defaultMode": 0o440}}],
        "securityContext": {
            "runAsNonRoot": True,
            "fsGroup": images.USER,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": spec}
