"""Deploys a `cluster` or a `pair` by the manual, and checks its claims, for `check-packages`.

The machines get no variable and no step that the pages lack. This file only observes them, and does
what the pages ask for in prose, such as pulling a cable.
"""

import contextlib
import dataclasses
import json
import os
import re
import time
from collections.abc import Callable
from typing import Any

from machines import Machine, boot, wait_until
from testbed import ROOT
from walkthrough import READER, Block, follow, sections, type_in

LEASE_SECONDS = 10  # the default of `lockc run`
STATUS_PAGE = "https://lock-a.example:5180/"


@dataclasses.dataclass
class Worker:
    machine: Machine
    pid: int
    token: int


def workers_on(client: Machine) -> list[Worker]:
    found = []
    for pid in client.run("pgrep --uid app --exact sleep || true").split():
        token = client.run(f"sed -zn s/^LOCK_TOKEN=//p /proc/{pid}/environ").rstrip("\0")
        found.append(Worker(client, int(pid), int(token)))
    return found


def has_cron_run(client: Machine, job: str) -> bool:
    log = client.run("journalctl --identifier=CRON --output=cat")
    if "failed with exit status" in log:
        raise RuntimeError(f"a line of the crontab has failed on {client.name}:\n{log}")
    return bool(re.search(rf"\(app\) END .*{job}", log))


def install_unit(client: Machine, block: Block) -> None:
    path = block.text.splitlines()[0].removeprefix("# ")
    client.run(f"cat >{path}; systemd-analyze verify {path}", stdin=block.text)


class Deployment:
    def __init__(self, engine: str, stack: contextlib.ExitStack) -> None:
        self.engine = engine
        servers = ["lock-a", "lock-b"] + (["lock-c"] if engine == "cluster" else [])
        machines = boot(["workstation", "app-1", "app-2", *servers], stack)
        self.workstation, self.clients, self.servers = machines[0], machines[1:3], machines[3:]
        self.places = {
            "every machine": machines,
            "the workstation": [self.workstation],
            "each client": self.clients,
            "each server": self.servers,
        }

    def ask(self, command: str) -> Any:
        return json.loads(type_in(self.workstation, READER, f"lockc {command} --json"))

    def leader(self) -> Machine:
        """Waits until the service is whole, and returns its leader or primary."""
        wait_until("the service is whole", lambda: self.ask("status")["whole"])
        servers = self.ask("status")["servers"]
        [address] = [it["address"] for it in servers if it["role"] in ("leader", "primary")]
        return next(it for it in self.servers if address.startswith(it.name))

    def workers(self) -> list[Worker]:
        found = [worker for it in self.clients for worker in workers_on(it)]
        if len(found) > 1:
            raise RuntimeError(f"two workers run at once: {found}")
        return found

    def worker(self) -> Worker:
        """Waits for a worker and its standby, and returns the worker."""
        wait_until("a worker runs", self.workers)
        wait_until("a standby waits", lambda: self.ask("show jobs/worker")["waiters"])
        return self.workers()[0]

    def periods(self, job: str) -> list[str]:
        """Returns the period of each run of a job, on any machine."""
        read = f"[ ! -e reports.log ] || sed -n 's|^{job} ||p' reports.log"
        periods = [period for it in self.clients for period in it.run(read, "app").split()]
        if len(set(periods)) < len(periods):
            raise RuntimeError(f"{job} has run twice for a period: {periods}")
        return periods

    def expect_cron_run(self, job: str) -> None:
        wait_until(f"cron runs {job}", lambda: all(has_cron_run(it, job) for it in self.clients))
        assert self.periods(job), f"{job} has not run"

    def expect_survival(self, worker: Worker) -> None:
        # Until its lease ends, a worker also runs without any server.
        time.sleep(LEASE_SECONDS)
        self.expect_to_hold(worker)

    def expect_to_hold(self, worker: Worker) -> None:
        assert self.workers() == [worker], "the worker was interrupted"
        [holder] = self.ask("show jobs/worker")["holders"]
        assert int(holder["token"]) == worker.token, holder

    def expect_takeover(self, old: Worker, cause: str) -> None:
        wait_until("another worker runs", lambda: self.workers() not in ([], [old]))
        [new] = self.workers()
        assert new.machine != old.machine and new.token > old.token, (old, new)
        history = type_in(self.workstation, READER, "lockc history jobs/worker")
        [grant] = [it for it in history.splitlines() if str(old.token) in it]
        assert cause in grant, history

    def follow(self, blocks: list[Block]) -> None:
        for block in blocks:
            follow(block, self.places)

    def install(self, blocks: list[Block]) -> None:
        self.follow(blocks)
        self.servers[0].run("/check-packages --installed")

    def schedule(self, blocks: list[Block]) -> None:
        self.follow(blocks)
        self.expect_cron_run("reports/demo")

    def kill_leader(self, blocks: list[Block]) -> None:
        worker, leader = self.worker(), self.leader()
        self.places["the leader"] = self.places["the killed server"] = [leader]
        *outage, restart = blocks
        self.follow(outage)
        assert "status=9/KILL" in leader.run("journalctl --unit=lockd"), "it was not killed"
        runs = len(self.periods("reports/demo"))
        self.expect_survival(worker)
        wait_until("the job runs again", lambda: len(self.periods("reports/demo")) > runs)
        assert not self.ask("status")["whole"], "the killed server must still be down"
        self.follow([restart])
        self.leader()
        assert self.workers() == [worker], "the server's return interrupted the worker"

    def kill_worker(self, blocks: list[Block]) -> None:
        worker = self.worker()
        self.places["the client that holds the lock"] = [worker.machine]
        self.follow(blocks[:1])
        self.expect_takeover(worker, "expired")
        self.follow(blocks[1:])

    def set_admin(self, address: str) -> None:
        self.leader()
        edit = f"sed -i 's|^admin = .*|admin = \"{address}\"|' /etc/lockd/lockd.toml"
        self.servers[0].run(f"{edit}\nsystemctl restart lockd")
        self.leader()

    def open_tunnel(self) -> None:
        page = (ROOT / "docs/deploy.md").read_text()
        [socket] = re.findall(r'`"(unix:.*?)"`', page)
        [ssh] = re.findall(r"`(ssh -L .*?)`", page)
        self.set_admin(socket)
        self.workstation.run(f"{ssh} -f sleep 10 </dev/null &>/dev/null", READER)
        locks = self.workstation.run("curl -sSf http://127.0.0.1:5180/api/v1/locks", READER)
        assert "jobs/worker" in locks, locks
        self.set_admin("0.0.0.0:5180")

    def open_page(self, blocks: list[Block]) -> None:
        self.open_tunnel()
        # The policy stands for the click that chooses the certificate.
        choice = json.dumps({"pattern": STATUS_PAGE.rstrip("/"), "filter": {}})
        policy = json.dumps({"AutoSelectCertificateForUrls": [choice]})
        path = "/etc/chromium/policies/managed/certificate.json"
        self.workstation.run(f"install -D --mode=644 /dev/stdin {path}", stdin=policy)
        self.follow(blocks)
        if not (self.workstation.root / "usr/bin/chromium").exists():
            print("the status page is not opened: Chromium is not installed")
            assert not os.environ.get("FAIL_ON_SKIP"), "FAIL_ON_SKIP is set"
            return
        # The sandbox needs a user namespace, which Ubuntu denies to an ordinary user. The browser
        # runs in a container, and opens only this page.
        browser = "chromium --headless --no-sandbox --disable-gpu --disable-background-networking"
        dump = f"{browser} --virtual-time-budget=5000 --dump-dom {STATUS_PAGE}"
        page = self.workstation.run(dump, READER)
        for text in [f"The {self.engine} is whole", "jobs/worker", "reports/demo"]:
            assert text in page, f"the status page lacks `{text}`:\n{page}"

    def pull_cables(self, blocks: list[Block]) -> None:
        worker = self.worker()
        for _ in self.servers:
            primary = self.leader()
            self.places["the unplugged server"] = [primary]
            primary.unplug()
            self.follow(blocks)
            self.expect_survival(worker)
            primary.plug_in()
            assert self.leader() != primary, "it must rejoin as backup"

    def expect_that_a_cable_reveals_a_firewall(self, read_log: Block) -> None:
        primary = self.leader()
        chain = "type filter hook output priority 0; tcp dport 9 reject with tcp reset;"
        primary.run(f"nft 'table inet firewall {{ chain output {{ {chain} }}; }}'")
        assert "alone" not in primary.run(read_log.text), "the command shows an earlier state"
        primary.unplug()
        wait_until("the log shows the fault", lambda: "alone" in primary.run(read_log.text))

    def walk(self, page: dict[str, list[Block]]) -> None:
        checks: dict[str, Callable[[list[Block]], None]] = {
            "Install the package": self.install,
            "Schedule a job": self.schedule,
            "Kill the leader": self.kill_leader,
            "Kill the worker": self.kill_worker,
            "Open the status page": self.open_page,
        }
        for heading, blocks in page.items():
            print(f"{self.engine}: {heading}", flush=True)
            checks.pop(heading, self.follow)(blocks)
        assert not checks, f"the page lacks {list(checks)}"

    def try_crontab(self) -> None:
        page = sections("jobs.md")
        [crontab] = page["A cron job on several machines"]
        [catch_up] = page["Catch up on a missed run"]
        text = crontab.text + catch_up.text.replace("reports/daily", "reports/late")
        # Cron starts each line at the next minute, as the check cannot wait for 03:00.
        text = re.sub(r"^([\d*/]+ ){5}", "* * * * * ", text, flags=re.M)
        for client in self.clients:
            client.run("crontab -", "app", text)
        for job in ["reports/hourly", "reports/daily", "reports/late"]:
            self.expect_cron_run(job)

    def try_timer(self) -> None:
        for client in self.clients:
            for block in sections("jobs.md")["A systemd timer"]:
                install_unit(client, block)
            # The timer fires at once if its machine seems to have been off on Monday.
            stamps = "/var/lib/systemd/timers"
            client.run(f"mkdir -p {stamps}; touch --date=-8days {stamps}/stamp-report.timer")
            client.run("systemctl enable --now report.timer")
        ended = "journalctl --unit=report | grep -E 'Finished|Failed'"
        wait_until("the timers have fired", lambda: all(it.run(ended) for it in self.clients))
        for client in self.clients:
            log = client.run("journalctl --unit=report")
            assert "Failed" not in log, log
        [period] = self.periods("reports/weekly")
        start = self.workstation.run(f"TZ=Europe/Berlin date --date=@{period} '+%a %T'")
        assert start == "Mon 03:00:00\n", start

    def try_unit(self) -> None:
        [unit] = sections("recipes.md")["A systemd unit"]
        for client in self.clients:
            client.run("systemctl disable --now worker")
        for client in self.clients:
            install_unit(client, unit)
            client.run("systemctl enable --now worker")
            assert client.run("systemctl is-enabled worker") == "enabled\n"
        worker = self.worker()
        worker.machine.run("systemctl stop worker")
        self.expect_takeover(worker, "released")

    def try_package(self) -> None:
        type_in(self.workstation, READER, "lockc lock kept")
        self.servers[0].run("/check-packages --upgrade")
        self.servers[0].run("/check-packages --purge")
        type_in(self.workstation, READER, "lockc unlock kept")  # fails if it is free
