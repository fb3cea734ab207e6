"""The examples of the pages, as they are written, and the benchmark."""

from __future__ import annotations

import asyncio
import gc
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from datetime import datetime
from functools import partial
from typing import Any
from unittest.mock import AsyncMock, Mock, call

import httpx
import pytest
from anyio.from_thread import start_blocking_portal
from fastapi import Response
from support import LOCKD, PATIENCE, ROOT, SHORT_LEASE, Servers, Start, free_addresses, wait_until

from lockservice import Client, LockLost
from lockservice.asyncio import Client as AsyncClient
from lockservice.asyncio import Held

PAGES = [f"docs/{it}.md" for it in ["python", "handlers", "job-api", "elections", "shutdown"]]


def recipe(marker: str, page: str = "") -> str:
    """Returns the one block that has `marker`, in `page` or else in the manual."""
    text = "".join((ROOT / it).read_text() for it in ([page] if page else PAGES))
    blocks: list[str] = re.findall(r"```python\n(.*?)```", text, re.DOTALL)
    (source,) = (block for block in blocks if marker in block)
    return source


def run_example(marker: str, page: str = "", **names: object) -> dict[str, Any]:
    exec(compile(recipe(marker, page), f"<{marker}>", "exec", dont_inherit=True), names)
    return names


@pytest.mark.parametrize("page", ["README.md", "python/README.md", "docs/python.md"])
def test_the_first_example(servers: Servers, page: str, capsys: pytest.CaptureFixture[str]) -> None:
    held = run_example("jobs/nightly", page)["held"]
    assert capsys.readouterr().out.endswith(f" {held.token}\n")


class Database:
    """Stands for `sessions`. A commit says whether the lock is held when it lands."""

    def __init__(self, rival: Client, name: str) -> None:
        self.is_locked = lambda: rival.show(name).locked
        self.commits: list[bool] = []

    @asynccontextmanager
    async def begin(self) -> AsyncIterator[None]:
        yield
        await asyncio.sleep(0.1)
        self.commits.append(await asyncio.to_thread(self.is_locked))


def test_the_handler_reports_a_busy_lock_a_failure_and_a_loss(
    servers: Servers, rival: Client
) -> None:
    async def lose(_: None, account: int, token: int) -> None:
        await asyncio.to_thread(servers.break_lock, "account/7", token)
        await asyncio.Event().wait()

    def settle() -> int:
        return asyncio.run(post(app, "/accounts/7/settle"))

    book = AsyncMock()
    database = Database(rival, "account/7")
    app = run_example("book_under_lock", book=book, sessions=database)["app"]
    with rival.lock("account/7"):
        assert settle() == 409
    assert settle() == 200
    for book.side_effect in [ConnectionError, lose]:
        assert settle() == 500
    assert database.commits == [True]


@pytest.mark.parametrize("phase", ["waits", "works", "fails"])
def test_the_work_of_a_cancelled_handler_ends_under_its_lock_before_the_shutdown(
    rival: Client, caplog: pytest.LogCaptureFixture, phase: str
) -> None:
    async def main() -> None:
        async def book(_: None, account: int, token: int) -> None:
            begun.set()
            await asyncio.wait([request])
            if phase == "fails":
                raise ConnectionError

        begun = asyncio.Event()
        app = run_example("book_under_lock", book=book, sessions=database)["app"]
        async with app.router.lifespan_context(app):
            with rival.lock("account/12"):
                request = asyncio.create_task(post(app, "/accounts/12/settle"))
                await asyncio.to_thread(wait_until, lambda: rival.show("account/12").waiters)
                if phase == "waits":
                    request.cancel()
            await asyncio.wait_for(begun.wait(), PATIENCE)
            request.cancel()

    database = Database(rival, "account/12")
    asyncio.run(main())
    gc.collect()
    assert database.commits == ([] if phase == "fails" else [True])
    assert ("is not booked" in caplog.text) == (phase == "fails")
    assert "never retrieved" not in caplog.text


async def post(app: Any, path: str) -> int:
    transport = httpx.ASGITransport(app, raise_app_exceptions=False)
    async with httpx.AsyncClient(transport=transport, base_url="http://test") as http:
        return (await http.post(path)).status_code


def test_a_route_serves_more_requests_than_there_are_threads(servers: Servers) -> None:
    async def burst(count: int) -> set[int]:
        return set(await asyncio.gather(*(post(app, "/accounts/8/close") for _ in range(count))))

    work = Mock()
    app = run_example("close_account", close_account=work)["app"]
    assert asyncio.run(burst(100)) == {200}
    tokens = [it.kwargs["token"] for it in work.call_args_list]
    assert tokens == sorted(set(tokens)) and len(tokens) == 100
    work.side_effect = lambda _, token: servers.break_lock("account/8", token)
    assert asyncio.run(burst(1)) == {500}


def test_a_def_route_keeps_its_lock_after_a_middleware_has_timed_out(rival: Client) -> None:
    def close_account(account: int, token: int) -> None:
        begun.set()
        may_end.wait(PATIENCE)

    async def middleware(*request: Any) -> None:
        handler = asyncio.create_task(app(*request))
        assert await asyncio.to_thread(begun.wait, PATIENCE)
        handler.cancel()
        # From anyio 4.17 on, a cancelled handler ends only with its thread.
        await asyncio.wait([handler], timeout=0.5)
        await Response(status_code=504)(*request)

    async def main() -> None:
        assert await post(middleware, "/accounts/9/close") == 504
        is_locked = rival.show("account/9").locked
        may_end.set()
        assert is_locked
        assert await post(app, "/accounts/9/close") == 200

    begun = threading.Event()
    may_end = threading.Event()
    app = run_example("close_account", close_account=close_account)["app"]
    asyncio.run(main())


def test_a_stream_keeps_its_lock_until_its_body_has_ended(rival: Client) -> None:
    async def read_statement(account: int) -> AsyncIterator[str]:
        for _ in range(2):
            yield str(rival.show(f"account/{account}").locked)

    async def get() -> str:
        transport = httpx.ASGITransport(example["app"])
        async with httpx.AsyncClient(transport=transport, base_url="http://test") as http:
            return (await http.get("/accounts/11/statement")).text

    example = run_example("hold_account", read_statement=read_statement)
    assert asyncio.run(get()) == "TrueTrue"
    assert not rival.show("account/11").locked


def test_the_scheduled_job_stops_at_its_limit(client: Client) -> None:
    source = recipe("customers").replace("at_most=1800", "at_most=1").replace("reports/", "slow/")
    send_report = Mock(side_effect=lambda _, token: time.sleep(1.1))
    names = {"client": client, "customers": lambda: ["a", "b"], "send_report": send_report}
    with pytest.raises(LockLost):
        exec(f"{source}hourly()", names)
    assert send_report.call_count <= 1


def test_the_decorated_job_runs_until_it_has_succeeded(servers: Servers, name: str) -> None:
    work = Mock(side_effect=[ConnectionError, None])
    names: dict[str, Any] = {"send_all_reports": work}
    # A long period, so that the test does not cross its end.
    source = recipe("send_all_reports").replace("3600", "366 * 86400")
    exec(source.replace("reports/hourly", name), names)
    with pytest.raises(ConnectionError):
        names["hourly"]()
    names["hourly"]()
    names["hourly"]()
    assert work.call_count == 2


@pytest.mark.parametrize(
    ("now", "key"),
    [
        ("2031-04-05T01:00:00", "2031-04-05T01:00:00.000Z"),
        ("2031-04-07T00:59:59", "2031-04-06T01:00:00.000Z"),  # almost a day late
        ("2031-03-30T01:00:01", "2031-03-30T01:00:00.000Z"),  # summer time begins
        ("2031-10-26T01:30:00", "2031-10-25T01:00:00.000Z"),  # in the repeated hour
        ("2031-10-26T02:00:01", "2031-10-26T02:00:00.000Z"),
    ],
)
def test_the_calendar_job_shares_its_records_with_lockc(
    servers: Servers, client: Client, name: str, now: str, key: str
) -> None:
    def runs_in_lockc(job: str) -> bool:
        period = ["--once-per=0 3 * * *", "--time-zone=Europe/Berlin", f"--at={now}Z"]
        return bool(servers.lockc("run", *period, job, "--", "echo", "ran"))

    def runs_in_python(job: str) -> bool:
        names: dict[str, Any] = {"client": client, "scheduler": Mock(), "send_summary": Mock()}
        exec(recipe("CronTrigger").replace("reports/daily", job), names)
        names["datetime"] = Mock(now=datetime.fromisoformat(f"{now}+00:00").astimezone)
        names["daily"]()
        return bool(names["send_summary"].called)

    assert runs_in_python(f"{name}/a") and not runs_in_lockc(f"{name}/a")
    assert runs_in_lockc(f"{name}/b") and not runs_in_python(f"{name}/b")
    assert client.show(f"{name}/a/.once/{key}").holders[0].value == "remember=259200s"


@pytest.mark.parametrize(
    ("hour", "calls", "runs"),
    [
        (2, ["2031-10-26T00:00:01", "2031-10-26T01:00:01"], 1),  # APScheduler 3.11.0 loops
        (0, ["2031-03-29T23:00:01", "2031-03-30T22:00:01"], 2),  # 3.11.3 skips the second day
    ],
)
def test_the_calendar_job_runs_once_a_day_when_the_clocks_change(
    client: Client, name: str, hour: int, calls: list[str], runs: int
) -> None:
    names: dict[str, Any] = {"client": client, "scheduler": Mock(), "send_summary": Mock()}
    source = recipe("CronTrigger").replace("reports/daily", name)
    exec(source.replace("hour=3", f"hour={hour}"), names)
    for now in calls:
        names["datetime"] = Mock(now=datetime.fromisoformat(f"{now}+00:00").astimezone)
        names["daily"]()
    assert names["send_summary"].call_count == runs


def test_the_manual_asks_for_the_apscheduler_of_the_tests() -> None:
    (minimum,) = re.findall(r"Use APScheduler ([\d.]+)", (ROOT / "docs/job-api.md").read_text())
    assert f'"apscheduler>={minimum},' in (ROOT / "python/pyproject.toml").read_text()


# What the recipes for jobs leave to the program. A scheduler's job fires once, a minute late, and
# the call at the start is left out. The lease is long, because with LOCK_TIMEOUT it limits the wait
# for a record.
AROUND_A_JOB = """
from datetime import datetime, timedelta
from functools import partial
from apscheduler.schedulers.background import BackgroundScheduler

def report(*_, **__):
    print("running")
    input()

def add_late_job(self, work, trigger=None, add_job=BackgroundScheduler.add_job, **options):
    if trigger:
        late = datetime.now() - timedelta(minutes=1)
        add_job(self, work, trigger, **options).reschedule("date", run_date=late)

BackgroundScheduler.add_job = add_late_job
send_report = send_summary = report
customers = lambda: ["a"]
lockservice.Client = partial(lockservice.Client, lease=60)
client = lockservice.Client()
scheduler = BackgroundScheduler()
"""


def test_each_recipe_for_a_job_outlasts_an_outage_at_its_start_and_one_at_its_end(
    own_servers: Servers, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    def end_outage_after(warning: str) -> None:
        wait_until(lambda: all(warning in it.stderr() for it in programs))
        own_servers.send(signal.SIGCONT)

    def is_recorded(job: str) -> bool:
        return f"{job}/.once" in own_servers.lockc("ls") and not judge.show(job).locked

    # Two recipes have the same job, so one is renamed for all to share the outages.
    recipes = {
        "other/hourly": recipe("customers").replace("reports/", "other/") + "hourly()",
        "reports/daily": recipe("CronTrigger") + "scheduler.start(); signal.pause()",
        "reports/hourly": recipe("run_report"),
    }
    judge = Client(timeout=PATIENCE)
    monkeypatch.setenv("LOCK_TIMEOUT", "1")
    own_servers.send(signal.SIGSTOP)
    programs = [start(AROUND_A_JOB + it) for it in recipes.values()]
    end_outage_after("waits for a server")
    assert [it.line() for it in programs] == ["running"] * len(programs)
    own_servers.send(signal.SIGSTOP)
    for program in programs:
        program.proceed()
    end_outage_after("waits to record")
    wait_until(lambda: all(map(is_recorded, recipes)))
    assert not any("Traceback" in it.stderr() for it in programs)


@pytest.mark.parametrize("marker", ["CronTrigger", "run_report"])
def test_a_replica_runs_its_job_when_it_starts(
    servers: Servers, start: Start, name: str, marker: str
) -> None:
    real_scheduler = "del BackgroundScheduler.add_job\n"
    source = recipe(marker).replace("reports/", f"{name}/") + "scheduler.start(); signal.pause()"
    assert start(AROUND_A_JOB + real_scheduler + source).line() == "running"


# A job that takes a second lock once the shutdown has begun.
TWO_LOCKS = """
def stop_waiting(self, stop_waiting=type(client).stop_waiting):
    stop_waiting(self)
    stopped.set_result(self)

def report(due):
    print("running")
    stopped_client = stopped.result()
    with {}.lock(NAME + "/second"):
        print("finished")

from concurrent.futures import Future
stopped = Future()
type(client).stop_waiting = stop_waiting
"""

EXIT_CODES = {signal.SIGTERM: 0, signal.SIGINT: -signal.SIGINT}


def replica(name: str, job: str = "") -> str:
    # A shell ignores SIGINT in a background command, and its children inherit that.
    ctrl_c = "signal.signal(signal.SIGINT, signal.default_int_handler)"
    return ctrl_c + AROUND_A_JOB + job + recipe("run_report").replace("reports/hourly", name)


@pytest.mark.parametrize("number", EXIT_CODES)
def test_a_shutdown_ends_a_standby(
    rival: Client, start: Start, name: str, number: signal.Signals
) -> None:
    with rival.lock(name):
        standby = start(replica(name))
        wait_until(lambda: rival.show(name).waiters)
        standby.process.send_signal(number)
        assert standby.process.wait(PATIENCE) == EXIT_CODES[number]
        assert not rival.show(name).waiters
    assert "WaitStopped" not in standby.stderr()


@pytest.mark.parametrize("number", EXIT_CODES)
def test_a_shutdown_finishes_a_job_that_takes_a_second_lock(
    servers: Servers, start: Start, name: str, number: signal.Signals
) -> None:
    holder = start(replica(name, TWO_LOCKS.format("client")))
    assert holder.line() == "running"
    holder.process.send_signal(number)
    assert holder.line() == "finished"
    assert holder.process.wait(PATIENCE) == EXIT_CODES[number]
    assert f"{name}/.once" in servers.lockc("ls")


def test_a_shutdown_logs_a_job_that_uses_the_stopped_client(
    servers: Servers, start: Start, name: str
) -> None:
    holder = start(replica(name, TWO_LOCKS.format("stopped_client")))
    assert holder.line() == "running"
    holder.process.terminate()
    holder.process.wait(PATIENCE)
    assert "WaitStopped" in holder.stderr()
    assert f"{name}/.once" not in servers.lockc("ls")


@pytest.mark.parametrize(
    ("marker", "zone"), [("CronTrigger", "Europe/Berlin"), ("run_report", "UTC")]
)
def test_a_schedule_ignores_the_time_zone_of_its_machine(
    start: Start, monkeypatch: pytest.MonkeyPatch, marker: str, zone: str
) -> None:
    monkeypatch.setenv("TZ", "Asia/Kolkata")
    spy = "from apscheduler.job import Job\n"
    spy += "Job.reschedule = lambda job, *_, **__: print(job.trigger.timezone)\n"
    assert start(AROUND_A_JOB + spy + recipe(marker)).line() == zone


@contextmanager
def web_worker(**names: Any) -> Iterator[None]:
    """Runs the lifespan of the election's application, on a loop in another thread."""
    app = run_example("campaign", **names)["app"]
    with start_blocking_portal() as portal:
        with portal.wrap_async_context_manager(app.router.lifespan_context(app)):
            yield


def test_a_web_worker_leads_and_follows_again_after_an_outage(
    own_servers: Servers, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def lead(leader: Held, stop: asyncio.Event) -> None:
        await leader.set_value(phase)
        await stop.wait()

    phase = "before"
    follow = Mock()
    impatient = partial(AsyncClient, lease=SHORT_LEASE, timeout=1)
    monkeypatch.setattr("lockservice.asyncio.Client", impatient)
    with web_worker(lead=lead, follow=follow):
        wait_until(lambda: follow.call_args == call("before"))
        caplog.clear()
        own_servers.send(signal.SIGSTOP)
        warnings = ["campaign has failed", "observe has failed", "still campaigning"]
        wait_until(lambda: all(it in caplog.text for it in warnings))
        phase = "after"
        own_servers.send(signal.SIGCONT)
        wait_until(lambda: follow.call_args == call("after"))


def test_a_web_worker_leads_again_after_an_error_but_not_after_its_shutdown(rival: Client) -> None:
    async def lead(leader: Held, stop: asyncio.Event) -> None:
        terms.append(leader.token)
        try:
            if len(terms) > 1:
                await stop.wait()
        finally:
            raise ConnectionError("the database is down")

    terms: list[int] = []
    with web_worker(lead=lead, follow=Mock()):
        wait_until(lambda: len(terms) == 2)
    assert len(terms) == 2
    assert not rival.show("db/leader").locked


@pytest.mark.skipif(sys.version_info < (3, 11), reason="it needs `TaskGroup`")
def test_a_web_worker_leads_again_after_a_loss_that_follows_a_failed_task_group(
    servers: Servers,
) -> None:
    async def lead(leader: Held, stop: asyncio.Event) -> None:
        with suppress(Exception):
            async with asyncio.TaskGroup() as group:
                group.create_task(AsyncMock(side_effect=ConnectionError)())
        terms.append(leader.token)
        await stop.wait()

    terms: list[int] = []
    with web_worker(lead=lead, follow=Mock()):
        wait_until(lambda: terms)
        servers.break_lock("db/leader", terms[0])
        wait_until(lambda: len(terms) == 2)


def test_a_web_worker_stops_at_once_as_a_standby_and_as_the_leader_after_its_last_write(
    rival: Client,
) -> None:
    async def lead(leader: Held, stop: asyncio.Event) -> None:
        steps.append("leads")
        await stop.wait()
        await asyncio.sleep(0.1)  # a write, which a cancellation would abandon
        steps.append(f"writes, locked: {rival.show('db/leader').locked}")

    steps: list[str] = []
    with rival.lock("db/leader"):
        with web_worker(lead=lead, follow=Mock()):
            wait_until(lambda: rival.show("db/leader").waiters)
        wait_until(lambda: not rival.show("db/leader").waiters)
    with web_worker(lead=lead, follow=Mock()):
        wait_until(lambda: steps)
    assert steps == ["leads", "writes, locked: True"]
    assert not rival.show("db/leader").locked


def test_the_ticket(rival: Client) -> None:
    ship = Mock()
    ticket = run_example("acquire_ticket", ship=ship)["ticket"]
    ship.assert_called_once_with(token=ticket.token)
    assert not rival.lock("orders/7").locked()


def test_the_example_program_runs_against_lockd_dev() -> None:
    env = {"LOCK_SERVERS": ",".join(free_addresses(2)), "LOCK_TIMEOUT": str(PATIENCE)}
    with subprocess.Popen([LOCKD, "dev"], env=env) as lockd:
        try:
            example = [sys.executable, ROOT / "python/examples/hello.py"]
            output = subprocess.check_output(example, env=env, text=True)
        finally:
            lockd.kill()
    assert re.fullmatch(r"a thread holds jobs/nightly .*\na task holds account/7 .*\n", output)


def test_the_benchmark_runs() -> None:
    if not shutil.which("redis-server"):
        assert not os.environ.get("FAIL_ON_SKIP"), "the test cannot run without redis-server"
        pytest.skip("there is no redis-server")
    script = ROOT / "python/benches/compare.py"
    command = [sys.executable, script, "--lockd", LOCKD, "--rounds=2", "--seconds=0.1"]
    output = subprocess.check_output(command, text=True)
    assert "ratio" in output and output.count("longest wait") == 2
