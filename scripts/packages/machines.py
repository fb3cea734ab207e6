"""Copies of this machine that systemd boots, on one switch. `check-packages` prepares their image.

The caller must have mount, PID and network namespaces of its own, whose end removes the copies.
"""

import contextlib
import pathlib
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator

from testbed import TIMEOUT

IMAGE = "/mnt/image/upper:/"
PLACE = pathlib.Path("/run/machines")
SUBNET = "192.0.2"
# The switch stands for the pair's third machine, as it refuses every connection.
HOSTS = ["db", "workstation", "lock-a", "lock-b", "lock-c", "app-1", "app-2", "monitor", "lock-d"]


def call(command: str) -> None:
    subprocess.run(command.split(), check=True)


def wait_until(what: str, condition: Callable[[], object]) -> None:
    """Waits until `condition` is true and fails no assertion."""
    deadline = time.monotonic() + TIMEOUT
    last = None
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except AssertionError as error:
            last = error
        time.sleep(0.5)
    raise TimeoutError(f"timed out until {what}") from last


def address(name: str) -> str:
    return f"{SUBNET}.{HOSTS.index(name) + 1}"


def own_cgroups() -> Iterator[pathlib.Path]:
    """Yields the cgroup of this process in each hierarchy where systemd tracks its units."""
    mounts = {"": ["", "unified"], "name=systemd": ["systemd"]}
    for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        for mount in mounts.get(controllers, []):
            cgroup = pathlib.Path(f"/sys/fs/cgroup/{mount}{path}")
            if (cgroup / "cgroup.procs").exists():
                yield cgroup


def remove_cgroup(cgroup: pathlib.Path) -> None:
    for procs in sorted(cgroup.rglob("cgroup.procs"), key=lambda it: -len(it.parts)):
        procs.parent.rmdir()


class Machine:
    """A container with its own files, users, systemd and network address."""

    def __init__(self, name: str, stack: contextlib.ExitStack) -> None:
        self.name = name
        self.root = PLACE / name / "root"
        self._console = PLACE / name / "console.log"
        self._create_files()
        self._create_network()
        self._boot(stack)

    def run(self, script: str, user: str = "root", stdin: str = "") -> str:
        """Runs a script that must succeed, in the user's home and with no inherited variable."""
        enter = ["nsenter", f"--target={self._init()}", "--mount", "--uts", "--net", "--pid"]
        shell = ["runuser", f"--user={user}", "--", "bash", "-ec", f"cd\n{script}"]
        done = subprocess.run(
            enter + shell,
            env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
        )
        failure = f"exit code {done.returncode} of {user}@{self.name}"
        assert done.returncode == 0, f"{failure}:\n{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def unplug(self) -> None:
        call(f"ip link set {self.name} down")

    def plug_in(self) -> None:
        call(f"ip link set {self.name} up")

    def _create_files(self) -> None:
        upper, work = self.root.with_name("upper"), self.root.with_name("work")
        for directory in [upper, work, self.root]:
            directory.mkdir(parents=True)
        layers = f"lowerdir={IMAGE},upperdir={upper},workdir={work}"
        call(f"mount -t overlay -o {layers} overlay {self.root}")
        hosts = "".join(f"{address(it)} {it}.example {it}\n" for it in HOSTS)
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{hosts}")
        (self.root / "etc/hostname").write_text(f"{self.name}\n")
        (self.root / "etc/machine-id").write_text(f"{uuid.uuid4().hex}\n")

    def _create_network(self) -> None:
        call(f"ip netns add {self.name}")
        call(f"ip link add {self.name} master switch type veth peer eth0 netns {self.name}")
        call(f"ip -n {self.name} address add {address(self.name)}/24 dev eth0")
        call(f"ip -n {self.name} link set eth0 up")
        call(f"ip -n {self.name} link set lo up")
        self.plug_in()

    def _boot(self, stack: contextlib.ExitStack) -> None:
        # In a common cgroup, `systemctl kill` would reach the unit on every machine.
        unique = f"check-packages-{uuid.uuid4().hex}"
        script = ""
        for parent in own_cgroups():
            cgroup = parent / unique
            cgroup.mkdir()
            stack.callback(remove_cgroup, cgroup)
            script += f"echo $$ >'{cgroup}/cgroup.procs'\n"
        script += (
            "exec systemd-nspawn --quiet --register=no --keep-unit --link-journal=no --boot"
            " --console=read-only --kill-signal=SIGKILL"
            f" --machine={self.name} --directory={self.root}"
            f" --network-namespace-path=/run/netns/{self.name}"
        )
        with self._console.open("w") as log:
            self._nspawn = subprocess.Popen(
                ["sh", "-ec", script], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        stack.callback(self._nspawn.wait)
        stack.callback(self._nspawn.terminate)

    def _init(self) -> int:
        find = ["pgrep", f"--parent={self._nspawn.pid}", "--exact", "systemd"]
        found = subprocess.run(find, capture_output=True).stdout
        assert found, f"systemd does not run on {self.name}:\n{self._console.read_text()}"
        return int(found)


def create_switch() -> None:
    call("mount -t tmpfs tmpfs /run")
    call("ip link add switch up type bridge")
    call(f"ip address add {address('db')}/24 dev switch")


def boot(names: list[str], stack: contextlib.ExitStack) -> list[Machine]:
    machines = [Machine(name, stack) for name in names]
    is_up = "systemctl is-active multi-user.target"
    wait_until("the machines are up", lambda: all(it.run(is_up) for it in machines))
    return machines
