"""Builds images without a registry, and loads them into containerd."""

import hashlib
import json
import os
import re
import shutil
import tempfile
from pathlib import Path
from typing import Any

from .commands import run

USER = 65532
PATH = "PATH=/usr/bin:/bin"

# The sandbox of each pod, and the image of clients: that of the servers, with a shell.
PAUSE = "pause:1"
CLIENT = "client:1"

CTR = ["ctr", "--namespace", "k8s.io"]


def load(name: str, root: Path, config: dict[str, Any]) -> None:
    with tempfile.TemporaryDirectory(dir=root.parent) as directory:
        parts = Path(directory)
        run("tar", "--create", "--file", parts / "layer.tar", "--directory", root, ".")
        digest = hashlib.sha256((parts / "layer.tar").read_bytes()).hexdigest()
        image = {
            "architecture": run("dpkg", "--print-architecture").strip(),
            "os": "linux",
            "config": config,
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
        }
        manifest = {"Config": "image.json", "RepoTags": [name], "Layers": ["layer.tar"]}
        (parts / "image.json").write_text(json.dumps(image))
        (parts / "manifest.json").write_text(json.dumps([manifest]))
        run("tar", "--create", "--file", "all.tar", *os.listdir(parts), cwd=parts)
        run(*CTR, "images", "import", parts / "all.tar")


def add_shell(root: Path) -> None:
    (root / "bin").mkdir(parents=True)
    shutil.copy(shutil.which("busybox") or "busybox", root / "bin")
    for command in set(run("busybox", "--list").split()) - {"busybox"}:
        (root / "bin" / command).symlink_to("busybox")


def load_pause(work: Path) -> None:
    add_shell(work / "pause")
    load(PAUSE, work / "pause", {"User": "65535", "Entrypoint": ["/bin/sleep", "infinity"]})


def load_server(name: str, programs: Path, root: Path) -> None:
    """Has the settings of packaging/Containerfile, and the libraries of this machine."""
    for directory in ["etc", "tmp", "usr/bin", "var/lib/lockd"]:
        (root / directory).mkdir(parents=True)
    (root / "tmp").chmod(0o1777)
    os.chown(root / "var/lib/lockd", USER, USER)
    (root / "etc/nsswitch.conf").write_text("hosts: files dns\n")
    for program in [programs / "lockd", programs / "lockc"]:
        shutil.copy(program, root / "usr/bin")
        libraries = re.findall(r"\s(/\S+)", run("ldd", program))
        run("cp", "--parents", "--dereference", *libraries, root)
    config = {
        "User": f"{USER}:{USER}",
        "Env": [PATH, "LOCK_LISTEN=[::]:5100", "LOCK_DATA_DIR=/var/lib/lockd/data"],
        "Volumes": {"/var/lib/lockd": {}},
        "Entrypoint": ["lockd"],
    }
    load(name, root, config)


def load_client(server_root: Path) -> None:
    add_shell(server_root)
    load(CLIENT, server_root, {"User": f"{USER}:{USER}", "Env": [PATH]})
