"""Keeps a Kubernetes node from changing its host.

The node has its own namespaces, and a cgroup below each of the caller's, whose limits so still
hold. Its network has no way out. Of the sysctls, it can write only those of that network.
"""

import os
import subprocess
from pathlib import Path

from .commands import run, wait_until

ADDRESS = "10.77.0.1"
SERVICES = "10.96.0.0/24"
CGROUPS = Path("/sys/fs/cgroup")

# The kubelet sets these unless they have its values. So it sees files that have them.
KUBELET_SYSCTLS = {
    "kernel/keys/root_maxbytes": 25_000_000,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
}


def run_confined(command: list[str]) -> int:
    """Runs `command` as the first process of a node. All the node's processes end with it."""
    cgroups: list[Path] = []

    def join() -> None:
        for cgroup in cgroups:
            (cgroup / "cgroup.procs").write_text(str(os.getpid()))

    namespaces = ["--cgroup", "--ipc", "--mount", "--net", "--pid", "--uts"]
    try:
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            parent = CGROUPS / (controllers.removeprefix("name=") or "unified") / path.lstrip("/")
            cgroup = parent / f"check-kubernetes-{os.getpid()}"
            cgroup.mkdir()
            cgroups.append(cgroup)
            if controllers == "cpuset":
                for name in ["cpuset.cpus", "cpuset.mems"]:
                    (cgroup / name).write_text((parent / name).read_text())
        unshare = ["unshare", *namespaces, "--fork", "--kill-child", "--mount-proc"]
        return subprocess.run([*unshare, *command], preexec_fn=join).returncode
    finally:
        for cgroup in cgroups:
            remove_cgroup(cgroup)


def remove_cgroup(cgroup: Path) -> None:
    def is_removed() -> bool:
        run("find", cgroup, "-depth", "-type", "d", "-delete")
        return True

    wait_until(f"the processes in {cgroup} have ended", is_removed)


def prepare(work: Path) -> None:
    """Turns the new namespaces of this process into a machine whose state is in `work`."""
    # `unshare` has made all mounts private, so they are shared only with the containers.
    run("mount", "--make-rshared", "/")
    mount_own_cgroups()
    protect_sysctls(work)
    run("mount", "--bind", "/dev/null", "/dev/kmsg")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    for name in ["lib", "log"]:
        (work / name).mkdir()
        run("mount", "--bind", work / name, f"/var/{name}")
    run("hostname", "node")
    for change in [
        "link set lo up",
        "link add node0 up type bridge",
        f"address add {ADDRESS}/24 dev node0",
        f"route add {SERVICES} dev node0",
    ]:
        run("ip", *change.split())


def mount_own_cgroups() -> None:
    """A new mount shows only what lies below the root of the cgroup namespace."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    run("umount", "--recursive", "/sys")
    run("mount", "-t", "sysfs", "-o", "ro", "sysfs", "/sys")
    run("mount", "-t", "tmpfs", "tmpfs", CGROUPS)
    for _, path, kind, options, *_ in mounts:
        if kind in ("cgroup", "cgroup2"):
            Path(path).mkdir()
            run("mount", "-t", kind, "-o", options, kind, path)


def protect_sysctls(work: Path) -> None:
    for path in ["/proc/sys", "/proc/sys/net"]:
        run("mount", "--bind", path, path)
    run("mount", "-o", "remount,bind,ro", "/proc/sys")
    for name, value in KUBELET_SYSCTLS.items():
        file = work / name.replace("/", ".")
        file.write_text(f"{value}\n")
        run("mount", "--bind", file, f"/proc/sys/{name}")
