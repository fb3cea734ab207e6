"""Operates the deployed cluster by the manual's blocks, while its worker keeps one token.

As in `deployment.py`, this file only observes, and does what the pages ask for in prose.
"""

import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import chain
from typing import Any

from deployment import Deployment
from machines import Machine, boot, wait_until
from walkthrough import READER, Block, sections, type_in

DENIED, UNAVAILABLE = 77, 69  # exit codes of `lockc`
LOAD_VARIABLES = "set -a; . /etc/lockc/env; set +a"
# The package that the page has installed, and one of a later version with other conffiles.
PACKAGE, NEXT_PACKAGE = "lockservice_checked.deb", "lockservice_next.deb"
SURVIVOR = "/var/lib/lockd.old"  # where the page moves a data directory


def as_app(client: Machine, command: str) -> str:
    return client.run(f"{LOAD_VARIABLES}; {command}", "app")


def exit_code(client: Machine, command: str) -> int:
    return int(as_app(client, f"set +e; {command} >/dev/null; echo $?"))


def process(server: Machine) -> str:
    return server.run("systemctl show --property=MainPID,InvocationID lockd")


class FirstYear:
    def __init__(self, site: Deployment, stack: contextlib.ExitStack) -> None:
        self.site = site
        self.monitor, self.spare = boot(["monitor", "lock-d"], stack)
        site.places["the monitor"] = [self.monitor]
        self.operations, self.security = sections("operations.md"), sections("security.md")
        # The page revokes app-2, so that machine gets the standby, and no cron job.
        self.holder, self.standby = site.clients
        self.standby.run("crontab -r", "app")
        self.standby.run("systemctl restart worker")
        wait_until("app-1 works", lambda: site.worker().machine == self.holder)
        self.worker = site.worker()

    def run(self) -> None:
        for procedure in [
            self.enable_http,
            self.connect_prometheus,
            self.add_policy,
            self.mistype_policy,
            self.add_backup_identity,
            self.renew,
            self.revoke,
            self.replace_on_the_same_machine,
            self.replace_by_a_new_machine,
            self.upgrade_and_roll_back,
            self.kill_all_servers,
            self.back_up,
        ]:
            print(f"cluster: {procedure.__name__.replace('_', ' ')}", flush=True)
            procedure()
            self.site.leader()
            self.site.expect_to_hold(self.worker)
        self.site.expect_survival(self.worker)
        for source in [SURVIVOR, "/var/lib/backup.json"]:
            self.restore(source)

    def operate(self, script: str) -> str:
        return type_in(self.site.workstation, READER, script)

    def restart(self) -> None:
        wait, restart = self.operations["Rolling restart"]
        for server in self.site.servers:
            self.site.places["the next server"] = [server]
            self.site.follow([wait, restart])
        self.site.follow([wait])

    def reload(self) -> None:
        self.site.follow(self.operations["Check"] + self.operations["Reload"])

    def ask_prometheus(self, query: str) -> Any:
        curl = f"curl -fsS --data-urlencode 'query={query}' http://127.0.0.1:9090/api/v1/query"
        return json.loads(self.monitor.run(curl))["data"]["result"]

    def expect_scrapes(self) -> None:
        fresh = f'up{{job="lockd"}} == 1 and timestamp(up) > {time.time()}'
        expected = {f"{it.name}.example:5180" for it in self.site.servers}
        wait_until(
            "Prometheus scrapes every server",
            lambda: {it["metric"]["instance"] for it in self.ask_prometheus(fresh)} == expected,
        )

    def expect_http(self, client: Machine) -> None:
        *_, curl = self.operations["Enable HTTP"]
        urls = as_app(client, "echo $LOCK_URLS").strip().split(",")
        assert len(urls) == len(self.site.servers), urls
        for url in urls:
            shown = client.run(curl.text.replace("${LOCK_URLS%%,*}", url), "app")
            assert str(self.worker.token) in shown, shown

    def enable_http(self) -> None:
        key, *clients = self.operations["Enable HTTP"]
        self.site.follow([key])
        self.restart()
        self.site.follow(clients)
        self.expect_http(self.holder)

    def connect_prometheus(self) -> None:
        # Stands for a configuration without those lists. The check cannot wait for minutes.
        self.monitor.run("echo 'global: { scrape_interval: 1s }' >/etc/prometheus/prometheus.yml")
        self.monitor.run("mv /opt/kill /bin")  # for the unit of Prometheus
        self.site.follow(sections("monitoring.md")["Prometheus"])
        self.expect_scrapes()
        rules = self.monitor.run("curl -fsS http://127.0.0.1:9090/api/v1/rules")
        assert "LockdNobodyLeads" in rules, rules

    def add_policy(self) -> None:
        assert exit_code(self.holder, "lockc run other -- true") == 0
        policy, copy, key, _on_one_machine = sections("access.md")["Write a policy"]
        self.site.follow([policy, copy, key])
        self.restart()
        for client in self.site.clients:
            assert exit_code(client, "lockc run other -- true") == DENIED
            assert exit_code(client, "lockc run hello -- true") == 0
            self.expect_http(client)
        self.operate("lockc run --once v1 --remember 1d db/migrate -- true")
        self.operate("lockc backup backup.json; lockc jobs import backup.json --locks")
        self.expect_scrapes()

    def mistype_policy(self) -> None:
        """Runs the blocks as in a terminal, where a failure does not end the script."""
        server, path = self.site.servers[0], "/etc/lockd/access.toml"
        _, copy, *_ = sections("access.md")["Write a policy"]
        policy, before = server.run(f"cat {path}"), process(server)
        self.operate("echo typo >>access.toml")
        self.site.workstation.run(f"set +e\n{copy.text}\ntrue", READER)
        self.operate("sed -i /^typo/d access.toml")
        assert server.run(f"cat {path}") == policy, "the typo has reached a server"

        server.run(f"echo typo >>{path}")
        for step, code in [("Check", 2), ("Reload", 1), ("Rolling restart", 2)]:
            block = self.operations[step][-1]
            assert server.run(f"set +e\n{block.text}\necho $?") == f"{code}\n", step
        assert process(server) == before, "the server was restarted"
        self.site.follow([copy])
        self.reload()

    def add_backup_identity(self) -> None:
        _, copy, *_ = sections("access.md")["Write a policy"]
        self.site.follow([*sections("backups.md")["An identity for backups"], copy])
        self.reload()

    def renew(self) -> None:
        def serial(name: str) -> str:
            return self.operate(f"openssl x509 -noout -serial -in tls/{name}.pem")

        def is_served(host: str) -> bool:
            connect = f"openssl s_client -connect {host}:5180 </dev/null"
            return self.operate(f"{connect} | openssl x509 -noout -serial") == serial(host)

        names = self.operate("ls tls | sed -n '/^ca-/d; s/-key.pem$//p'").split()
        old = {name: serial(name) for name in names}
        self.site.follow(self.security["Renewal"])
        self.reload()
        assert [name for name in names if serial(name) == old[name]] == [], "not renewed"
        hosts = [f"{it.name}.example" for it in self.site.servers]
        wait_until("the servers use the new certificates", lambda: all(map(is_served, hosts)))
        for client in self.site.clients:
            used = as_app(client, "openssl x509 -noout -serial -in $LOCK_TLS_CERT")
            assert used == serial(f"{client.name}.example")
            assert exit_code(client, "lockc run hello -- true") == 0
        used = self.monitor.run("openssl x509 -noout -serial </etc/prometheus/lockd/prometheus.pem")
        assert used == serial("prometheus")
        used = self.holder.run("openssl x509 -noout -serial </etc/lockc/backup.pem")
        assert used == serial("backup")
        self.expect_scrapes()

    def revoke(self) -> None:
        revoke, key = self.security["Revocation"]
        self.site.follow([revoke, key])
        self.reload()
        self.expect_refusal_and_admit_again()
        self.site.follow([revoke])  # a later list
        self.reload()
        self.expect_refusal_and_admit_again()

    def expect_refusal_and_admit_again(self) -> None:
        take = "lockc run hello -- true"
        wait_until("app-2 is refused", lambda: exit_code(self.standby, take) == UNAVAILABLE)
        assert exit_code(self.holder, take) == 0
        _, issue, _, permit, _ = sections("deploy.md")["Set up a client machine"]
        self.site.follow([Block(issue.text.replace("app-1.example ", "")), permit])
        assert exit_code(self.standby, take) == 0

    def members(self) -> set[str]:
        return {it["member"]["id"] for it in self.site.ask("status")["servers"]}

    def replace(self, new: Machine, preparation: list[Block]) -> None:
        old, before = self.site.servers[-1], self.members()
        self.site.places |= {"the old server": [old], "the new server": [new]}
        remove, stop, start, add = sections("clusters.md")["Replace a server"]
        self.site.follow([remove, stop])
        assert old.run("pgrep --exact lockd || ls -A /var/lib/lockd") == ""
        self.site.servers[-1] = new
        self.site.follow([*preparation, *self.operations["Check"], start])
        self.site.follow([Block(add.text.replace(old.name, new.name))])
        self.site.leader()
        after = self.members()
        assert len(after) == len(before) and len(before - after) == 1, (before, after)
        self.expect_http(self.holder)
        self.expect_scrapes()

    def replace_on_the_same_machine(self) -> None:
        self.replace(self.site.servers[-1], [])

    def replace_by_a_new_machine(self) -> None:
        old = self.site.servers[-1]
        self.site.places["every machine"] = [self.spare]
        self.site.follow(sections("deploy.md")["Install the package"])
        self.replace(self.spare, sections("clusters.md")["Prepare a new machine"])
        assert old.run("systemctl is-enabled lockd || true") == "disabled\n"
        for shown in [self.operate("lockc members list"), as_app(self.holder, "lockc status")]:
            assert old.name not in shown and self.spare.name in shown, shown
        for server in self.site.servers:
            assert old.name not in server.run("grep ^servers /etc/lockd/lockd.toml")
        # A reload fails until the new list is in effect.
        self.restart()
        self.reload()

    def upgrade_and_roll_back(self) -> None:
        page = sections("compatibility.md")
        self.install(page["Rolling upgrade"], NEXT_PACKAGE)
        self.operate("lockc jobs pause reports/daily --reason rollback")
        self.site.follow(page["Paused jobs"])
        self.install(page["Rollback"], PACKAGE)
        self.operate("lockc unlock reports/daily")  # fails unless it is unowned

    def install(self, blocks: list[Block], package: str) -> None:
        def state() -> list[tuple[str, str]]:
            return [(it.run("cat /etc/lockd/*.toml"), process(it)) for it in self.site.servers]

        before = state()
        for server in self.site.servers:
            server.run(f"mv lockservice_*.deb /opt; mv /opt/{package} .")
        self.site.follow(blocks)
        assert state() == before, "the package has changed a configuration, or restarted a server"
        self.restart()
        for server in self.site.servers:
            version = server.run("dpkg-query --show --showformat='${Version}\n' lockservice")
            assert version == server.run(f"dpkg-deb --field {package} Version"), version
            program = server.run("readlink /proc/$(pgrep --exact lockd)/exe")
            assert program == "/usr/bin/lockd\n", program

    def kill_all_servers(self) -> None:
        self.operate("lockc lock flag")
        kill, *_, start = sections("deploy.md")["Kill the leader"]
        # All at once, so that the outage is shorter than the worker's lease.
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda it: type_in(it, "root", kill.text), self.site.servers))
            list(pool.map(lambda it: type_in(it, "root", start.text), self.site.servers))
        self.site.leader()
        self.operate("lockc unlock flag")  # fails if it is free
        self.operate("lockc run --once v1 --remember 1d db/migrate -- false")  # must not run
        assert "reports/demo" in self.operate("lockc jobs")

    def back_up(self) -> None:
        page = sections("backups.md")
        self.site.places["the backup machine"] = [self.holder]
        script, crontab, check = page["An hourly backup"]
        self.site.follow([script])
        # The check cannot wait for the next hour.
        self.holder.run(crontab.text.splitlines()[-1].split(maxsplit=5)[-1])
        self.site.follow([check, *page["Verify a backup"], *page["Save the configuration"]])
        [rehearsal] = page["Rehearse a restore"]
        assert "db/migrate" in self.holder.run(rehearsal.text)

    def restore(self, source: str) -> None:
        """Restores the cluster beside its clients. That ends the worker, so it comes last."""
        print(f"cluster: restore from {source}", flush=True)
        chosen, *others = self.site.servers
        self.site.places |= {"the chosen server": [chosen], "each other server": others}
        self.site.places["each server that is left"] = self.site.servers
        self.spare.run("rm /etc/lockd/*")
        old = self.site.worker()
        self.operate("lockc lock jobs/paused; lockc backup backup.json")
        self.operate(f"scp backup.json root@{chosen.name}.example:/var/lib")
        chosen.run("chown lockd /var/lib/backup.json")
        # Only with `-w`, and once it is in the queue, does a plain run wait through an outage.
        waiter = "lockc run -w 1h jobs/paused -- touch resumed"
        self.holder.run(f"{LOAD_VARIABLES}; {waiter} &>/dev/null &", "app")
        wait_until("it waits", lambda: self.site.ask("show jobs/paused")["waiters"])
        for block in chain(*sections("restore.md").values()):
            if "lockd restore" in block.text:
                block.text = block.text.replace(SURVIVOR, source)
            self.site.follow([Block(block.text.replace("lock-c", self.spare.name))])
        self.site.leader()
        assert self.site.worker().token > old.token, "the worker has kept its old token"
        self.operate("lockc run --once v1 --remember 1d db/migrate -- false")  # must not run
        self.operate("lockc run --once v42 --remember 1d db/migrate -- false")  # nor must this
        assert self.holder.run("[ ! -e resumed ] || echo ran", "app") == "", "a paused job has run"
        self.operate("lockc unlock jobs/paused")  # fails if it is free
        wait_until("the waiter runs", lambda: self.holder.run("rm --verbose resumed", "app"))
        for server in self.site.servers:
            server.run(f"rm -r {SURVIVOR}")
