"""The network of `scripts/nemesis`: its hosts, its faults, and what each fault must leave intact.

Each server has a network namespace, the clients share one, and a router in a further one joins
them. Only the router filters, so a fault begins at one instant and no sender's kernel learns of it.
The exception is a pulled cable. For a pair with an isolation address, each host asks by ARP for
each other one, as on a LAN, so a server that gets its carrier back can reach one host before
another.
The namespaces are mounted as HOST.net in the run's directory, and end with the caller's mounts.
"""

import argparse
import contextlib
import dataclasses
import json
import pathlib
import random
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from testbed import wait_until

CLIENTS_IP = "10.77.0.2"
# A pair takes its peer for dead if it loses much more, which amounts to a partition.
PAIR_LOSS_PERCENT = 5
CLUSTER_LOSS_PERCENT = 20
# The lease of a holder, in peer timeouts. It outlasts a failover on a busy machine.
LEASE_TIMEOUTS = 8


class Violation(Exception):
    """The servers have broken a promise."""


@dataclasses.dataclass
class Network:
    place: pathlib.Path
    programs: pathlib.Path
    addresses: dict[str, str]
    peer_timeout: float
    rng: random.Random
    has_isolation_address: bool

    def on(self, host: str) -> list[str]:
        return ["nsenter", f"--net={self.place}/{host}.net"]

    def run(self, host: str, command: str, *lines: str) -> None:
        script = "".join(f"{line}\n" for line in lines)
        subprocess.run([*self.on(host), *command.split()], input=script, text=True, check=True)

    def ips(self, *servers: str) -> str:
        """The addresses of some servers, or else of all, as a set of nftables."""
        ips = (self.addresses[server].split(":")[0] for server in servers or self.addresses)
        return "{ " + ", ".join(ips) + " }"

    @property
    def lease(self) -> float:
        return LEASE_TIMEOUTS * max(1, self.peer_timeout)

    def create(self) -> None:
        for host in ["router", "clients", *self.addresses]:
            namespace = self.place / f"{host}.net"
            namespace.touch()
            subprocess.run(["unshare", f"--net={namespace}", "true"], check=True)
        self.connect("clients", CLIENTS_IP)
        for server, address in self.addresses.items():
            self.connect(server, address.split(":")[0])
        self.run("router", "sh", "echo 1 >/proc/sys/net/ipv4/ip_forward")
        chain = "add chain ip nemesis faults { type filter hook forward priority 0; }"
        self.run("router", "nft -f -", "add table ip nemesis", chain)

    def connect(self, host: str, ip: str) -> None:
        gateway = ip.rpartition(".")[0] + ".1"
        self.run(
            "router",
            "ip -batch -",
            f'link add to-{host} up type veth peer name eth0 netns "{self.place}/{host}.net"',
            f"address add {gateway}/24 dev to-{host}",
        )
        self.run(
            host,
            "ip -batch -",
            "link set lo up",
            # Each TCP segment is a packet of its own, as on a wire, and is lost on its own.
            "link set eth0 up gso_max_segs 1",
            f"address add {ip}/24 dev eth0",
            f"route add default via {gateway}",
        )
        if self.has_isolation_address:
            self.run(host, "ip route add 10.77.0.0/16 dev eth0")
            self.run(
                "router",
                "sh -e",
                f"echo 1 >/proc/sys/net/ipv4/conf/to-{host}/proxy_arp",
                f"echo 0 >/proc/sys/net/ipv4/neigh/to-{host}/proxy_delay",
            )

    @contextlib.contextmanager
    def dropping(self, matches: list[str]) -> Iterator[None]:
        self.run("router", "nft -f -", *(f"add rule ip nemesis faults {it} drop" for it in matches))
        log(f"drops {' and '.join(matches)}")
        try:
            yield
        finally:
            self.run("router", "nft flush chain ip nemesis faults")
            log("drops nothing")

    def drop(self, matches: list[str], shortest: float, longest: float) -> None:
        with self.dropping(matches):
            time.sleep(self.rng.uniform(shortest, longest))

    def lockc(self, only: str | None = None, host: str = "clients") -> list[str]:
        servers = [self.addresses[only]] if only else self.addresses.values()
        options = ["--no-discovery", f"--servers={','.join(servers)}"]
        return [*self.on(host), f"{self.programs}/lockc", *options]

    def ask(self, command: str, only: str | None = None) -> str:
        arguments = [*self.lockc(only), *command.split()]
        return subprocess.run(arguments, capture_output=True, text=True).stdout.strip()

    def status(self) -> Any:
        return json.loads(self.ask("--timeout=500ms status --json") or "{}")

    def wait_until_whole(self) -> None:
        wait_until("the servers are whole", lambda: self.status().get("whole"))

    def errors(self) -> set[str]:
        logs = ((self.place / f"{server}.log").read_text() for server in self.addresses)
        return {line for text in logs for line in text.splitlines() if " ERROR " in line}


def log(event: str) -> None:
    now = time.time()
    print(f"{time.strftime('%FT%T', time.gmtime(now))}.{int(now % 1 * 1000):03}Z {event}")


def expect(holds: bool, otherwise: str) -> None:
    if not holds:
        raise Violation(otherwise)


@contextlib.contextmanager
def local_programs(network: Network, victim: str) -> Iterator[None]:
    """Runs a worker on the healthy host, its standby on the victim's, and the same jobs on both."""
    (healthy,) = set(network.addresses) - {victim}
    hold = ["run", f"--lease={network.lease}", "worker", "--", "sh", "-c", "echo; exec cat"]
    pipe = subprocess.PIPE
    done = threading.Event()
    with contextlib.ExitStack() as stack:

        def start(host: str) -> subprocess.Popen[bytes]:
            command = [*network.lockc(host=host), "--timeout=1m", *hold]
            process = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe))
            stack.callback(process.terminate)
            return process

        worker = start(healthy)
        expect(bool(worker.stdout and worker.stdout.readline()), "a free lock was not granted")
        standby = start(victim)
        pool = stack.enter_context(ThreadPoolExecutor())
        stack.callback(done.set)
        claims = [pool.submit(claim_jobs, network, host, done) for host in network.addresses]
        yield
        done.set()
        twice = claims[0].result() & claims[1].result()
        expect(not twice, f"both hosts were granted {twice}")
        standby.terminate()
        expect(not standby.communicate()[0], "the standby has worked beside the worker")
        worker.communicate()
        expect(worker.returncode == 0, "the worker has lost its lock")


def claim_jobs(network: Network, host: str, done: threading.Event) -> set[str]:
    """Locks the name of each quarter second at the host's own server. Returns those that it got."""
    claimed = set()
    while not done.wait(0.1):
        name = f"job/{int(time.time() * 4)}"
        command = [*network.lockc(only=host, host=host), "--timeout=2s", "lock", name]
        if subprocess.run(command, capture_output=True).stdout == b"true\n":
            claimed.add(name)
    return claimed


@contextlib.contextmanager
def holding(network: Network, victims: list[str]) -> Iterator[None]:
    """Holds a lock through a fault. `lockc torture` holds none for long, and may lose them."""
    run = ["run", f"--lease={network.lease}", "steady", "--", "sh", "-c", "echo; exec cat"]
    pipe = subprocess.PIPE
    with subprocess.Popen([*network.lockc(), *run], stdin=pipe, stdout=pipe) as holder:
        expect(bool(holder.stdout and holder.stdout.readline()), "a free lock was not granted")
        with contextlib.ExitStack() as stack:
            if network.has_isolation_address:
                stack.enter_context(local_programs(network, victims[0]))
            yield
            for victim in victims:
                second = network.ask("run -n steady -- echo granted", only=victim)
                expect(not second, f"server {victim} has granted a lock that is held")
            network.wait_until_whole()
    expect(holder.returncode == 0, "a holder has lost its lock")


def directions(network: Network, victims: list[str]) -> list[str]:
    return [f"ip {end} {network.ips(*victims)}" for end in ["saddr", "daddr"]]


def between_servers(network: Network) -> str:
    return f"ip saddr {network.ips()} ip daddr {network.ips()}"


def outage(network: Network, matches: list[str]) -> None:
    """One outage in three is longer than a lease."""
    shortest = network.rng.choice([0, 0, network.lease + network.peer_timeout])
    network.drop(matches, shortest, shortest + 3 * network.peer_timeout)


def unplug(network: Network, victims: list[str]) -> None:
    earlier = network.errors()
    with holding(network, victims):
        outage(network, directions(network, victims))
    errors = network.errors() - earlier
    expect(not errors, f"nothing was lost, but a server has logged {errors}")


def pull(network: Network, victims: list[str]) -> None:
    """Takes a link's carrier away: briefly, until about the failover, or for more than a lease."""
    timeouts = network.rng.choice([(0, 3), (1, 1.5), (LEASE_TIMEOUTS + 1, LEASE_TIMEOUTS + 4)])
    with holding(network, victims):
        network.run("router", f"ip link set to-{victims[0]} down")
        log(f"pulls the cable of {victims[0]}")
        time.sleep(network.rng.uniform(*timeouts) * network.peer_timeout)
        network.run("router", f"ip link set to-{victims[0]} up")
        log("plugs it in")


def one_way(network: Network, victims: list[str]) -> None:
    with holding(network, victims):
        outage(network, [network.rng.choice(directions(network, victims))])


def flap(network: Network, victims: list[str]) -> None:
    with holding(network, victims):
        for _ in range(network.rng.randint(2, 5)):
            time.sleep(network.rng.uniform(0, network.peer_timeout))
            network.drop(directions(network, victims), 0, 2 * network.peer_timeout)


def loss(network: Network, victims: list[str]) -> None:
    most = PAIR_LOSS_PERCENT if len(network.addresses) == 2 else CLUSTER_LOSS_PERCENT
    some = f"numgen random mod 100 < {network.rng.randint(1, most)}"
    with holding(network, victims):
        network.drop([f"{between_servers(network)} {some}"], network.peer_timeout, network.lease)


def cut(network: Network, victims: list[str]) -> None:
    """Cuts the connections that the victims dial to other members, those they accept, or both."""
    port = network.addresses[victims[0]].split(":")[1]
    dialed = f"{between_servers(network)} tcp dport {port}"
    ways = network.rng.sample(directions(network, victims), network.rng.choice([1, 1, 2]))
    network.drop([f"{way} {dialed}" for way in ways], 0, 3)


def partition(network: Network, servers: list[str]) -> None:
    """Lets clients write at both servers of a pair. That loses work, so no load may run."""
    earlier = network.errors()
    expect(network.ask("lock earlier") == "true", "a free lock was not granted")
    with network.dropping([between_servers(network)]):
        for server in servers:
            answer = network.ask(f"--timeout={2 * network.lease} lock side/{server}", only=server)
            expect(answer == "true", f"server {server} does not serve alone")
    network.wait_until_whole()
    kept = [server for server in servers if network.ask(f"unlock side/{server}") == "true"]
    expect(len(kept) == 1, f"expected the state of one server, found that of {kept}")
    expect(network.ask("unlock earlier") == "true", "a lock from before the partition is free")
    expect(network.errors() != earlier, "work was lost, but no server has logged an error")
    wait_until(
        "both servers have the same state",
        lambda: len({server["digest"] for server in network.status()["servers"]}) == 1,
    )


FAULTS = {fault.__name__: fault for fault in [unplug, pull, one_way, flap, loss, cut, partition]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--place", type=pathlib.Path, required=True)
    parser.add_argument("--bin", type=pathlib.Path, required=True)
    parser.add_argument("--names", nargs="+", required=True)
    parser.add_argument("--addresses", nargs="+", required=True)
    parser.add_argument("--peer-timeout", type=int, required=True, metavar="MS")
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--isolation", action="store_true")
    parser.add_argument("action", choices=["create", *FAULTS])
    parser.add_argument("victims", nargs="*")
    given = parser.parse_args()
    addresses = dict(zip(given.names, given.addresses, strict=True))
    rng = random.Random(given.seed)
    peer_timeout = given.peer_timeout / 1000
    network = Network(given.place, given.bin, addresses, peer_timeout, rng, given.isolation)
    try:
        if given.action == "create":
            network.create()
        else:
            FAULTS[given.action](network, given.victims)
    except (Violation, AssertionError) as violation:
        sys.exit(f"nemesis: {violation}")
    except (subprocess.CalledProcessError, OSError) as error:
        print(f"nemesis: {error}", file=sys.stderr)
        sys.exit(70)


if __name__ == "__main__":
    main()
