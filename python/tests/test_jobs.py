"""Once per period, any one or all of several, and tickets, in both forms."""

from __future__ import annotations

import asyncio
import signal
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from unittest.mock import AsyncMock, Mock

import pytest
from support import DAY, LONG_LEASE, PATIENCE, SHORT_LEASE, Servers, Start, wait_until

import lockservice
from lockservice import Client, InvalidArgument, LockLost, LockTimeout

AsyncClient = lockservice.asyncio.Client
HOUR = timedelta(hours=1)
NOON = datetime(2031, 4, 5, 12, tzinfo=timezone.utc)


def test_a_job_runs_until_it_has_succeeded_for_its_key(client: Client, name: str) -> None:
    keys = iter("aaab")

    @client.once(name, lambda: next(keys), remember=DAY)
    def divide(by: int) -> float:
        assert client.lock(name).locked()
        return 1 / by

    with pytest.raises(ZeroDivisionError):
        divide(0)
    assert [divide(1), divide(2), divide(by=4)] == [1, None, 0.25]
    assert divide.__name__ == "divide" and not client.lock(name).locked()


def test_one_of_several_threads_runs_each_period(client: Client, name: str) -> None:
    def run(minutes: int) -> datetime | None:
        with client.once_per(name, HOUR, at=NOON + timedelta(minutes=minutes)) as due:
            return due and due.period

    with ThreadPoolExecutor(4) as pool:
        periods = filter(None, pool.map(run, range(0, 120, 15)))
    assert sorted(periods) == [NOON, NOON + HOUR]


def test_a_timedelta_as_at_counts_from_each_call(
    client: Client,
    aclient: AsyncClient,
    name: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    ahead = client.once_per(name, HOUR, at=2 * HOUR)(lambda: "ran")
    behind = aclient.once_per(name, HOUR, at=-HOUR)(AsyncMock(return_value="ran"))
    for now in NOON, NOON + HOUR:
        monkeypatch.setattr("lockservice._base.time", Mock(time=now.timestamp))
        assert [ahead(), ahead(), asyncio.run(behind())] == ["ran", None, "ran"]
        for at in now + 2 * HOUR, now - HOUR:
            with client.once_per(name, HOUR, at=at) as due:
                assert due is None
    assert "`at`" not in caplog.text


def test_a_decorator_warns_once_of_a_fixed_at(caplog: pytest.LogCaptureFixture) -> None:
    async def coroutine() -> None:
        pass

    for _ in range(2):
        Client().once_per("a", HOUR, at=NOON)(lambda: None)
        AsyncClient().once_per("a", HOUR, at=NOON)(coroutine)
    for function in "<lambda>", "coroutine":
        assert caplog.text.count(f"{function} has a fixed `at`") == 1


def test_a_job_with_a_timeout_waits_through_an_outage_unless_it_is_stopped(
    own_servers: Servers, caplog: pytest.LogCaptureFixture
) -> None:
    def in_thread(client: Client, name: str, timeout: float | None) -> asyncio.Task[str | None]:
        job = client.once(name, "a", timeout=timeout, remember=DAY)(lambda: "ran")
        return asyncio.create_task(asyncio.to_thread(job))

    def in_task(name: str) -> asyncio.Task[str | None]:
        job = aclient.once(name, "a", timeout=PATIENCE, remember=DAY)(AsyncMock(return_value="ran"))
        return asyncio.create_task(job())

    async def main() -> None:
        patient = [in_thread(client, "thread", PATIENCE), in_task("task")]
        stopped = in_thread(stopping, "stopped", PATIENCE)
        cancelled = in_task("cancelled")
        with pytest.raises(lockservice.Unavailable):
            await in_thread(client, "unlimited", None)
        wait_until(lambda: caplog.text.count("waits for a server") == 4)
        stopping.stop_waiting()
        cancelled.cancel()
        with pytest.raises(lockservice.WaitStopped):
            await stopped
        with pytest.raises(asyncio.CancelledError):
            await cancelled
        own_servers.send(signal.SIGCONT)
        assert await asyncio.gather(*patient) == ["ran", "ran"]

    client = Client(timeout=1)
    stopping = Client(timeout=1)
    aclient = AsyncClient(timeout=1)
    own_servers.send(signal.SIGSTOP)
    asyncio.run(main())


def test_a_success_is_remembered_for_as_long_as_the_job_says(client: Client, name: str) -> None:
    week = timedelta(weeks=1)
    thursday = int(datetime(2031, 4, 3, tzinfo=timezone.utc).timestamp())
    for job, record, value in [
        (client.once(name, "a", remember="forever"), ".once/a", "forever"),
        (client.once(name, "b", remember=week), ".once/b", "604800s"),
        (client.once_per(name, week, at=NOON), f".once-per/604800s/{thursday}", "1209600s"),
    ]:
        assert [job(lambda: "ran")() for _ in range(2)] == ["ran", None]
        assert client.show(f"{name}/{record}").holders[0].value == f"remember={value}"
    brief = client.once(name, "c", remember=1)(lambda: "ran")
    assert brief()
    wait_until(brief)
    for remember in ("always", 0.5, 60):
        with pytest.raises(InvalidArgument, match="remember"):
            client.once_per(name, HOUR, remember=remember)(lambda: None)()


def test_a_key_requires_remember() -> None:
    for client in Client(), AsyncClient():
        with pytest.raises(InvalidArgument, match=r'remember="forever".*timedelta\(days=1\)'):
            client.once("a", "v42")


@pytest.mark.parametrize("status", [0, None, 3])
def test_an_exit_is_a_failure_which_is_logged_if_its_status_hides_that(
    client: Client,
    aclient: AsyncClient,
    name: str,
    status: int | None,
    caplog: pytest.LogCaptureFixture,
) -> None:
    @client.once(name, "a", remember=DAY)
    def blocking() -> None:
        raise SystemExit(status)

    @aclient.once(name, "a", remember=DAY)
    async def awaited() -> None:
        raise SystemExit(status)

    for job in blocking, lambda: asyncio.run(awaited()):
        with pytest.raises(SystemExit):
            job()
    with client.once(name, "a", remember=DAY) as due:
        assert due
    with pytest.raises(SystemExit), client.once(name, "a", remember=DAY) as due:
        assert due is None
        raise SystemExit(status)
    assert caplog.text.count(f"the job {name!r} ended by `sys.exit`") == (0 if status else 2)


def test_a_job_that_runs_elsewhere_is_a_timeout(client: Client, name: str) -> None:
    with client.once(name, "a", remember=DAY):
        for timeout in (0, 0.01):
            with pytest.raises(LockTimeout), client.once(name, "a", timeout=timeout, remember=DAY):
                pytest.fail("entered")
    with client.once(name, "a", timeout=0, remember=DAY) as due:
        assert due is None


def test_a_job_that_lost_its_lock_is_not_recorded(
    client: Client, servers: Servers, name: str
) -> None:
    with pytest.raises(LockLost), client.once(name, "a", remember=DAY) as due:
        servers.break_lock(name, due.token)
    with client.once(name, "a", remember=DAY) as due:
        assert due


def test_an_asyncio_job_is_cancelled_by_a_loss_and_runs_again(
    aclient: AsyncClient, servers: Servers, name: str
) -> None:
    @aclient.once_per(name, HOUR, at=NOON)
    async def job() -> str:
        return "ran"

    async def main() -> None:
        with pytest.raises(LockLost):
            async with aclient.once_per(name, HOUR, at=NOON) as due:
                servers.break_lock(name, due.token)
                await asyncio.Event().wait()
        assert set(await asyncio.gather(job(), job())) == {"ran", None}

    asyncio.run(main())


def test_a_job_that_returns_its_work_undone_is_not_recorded(
    client: Client, aclient: AsyncClient, name: str
) -> None:
    async def stream() -> object:
        yield

    async def wrapper() -> object:
        return asyncio.sleep(0)

    async def starter() -> object:
        return asyncio.create_task(asyncio.sleep(0))

    for job in (lambda: asyncio.sleep(0), lambda: (it for it in "a"), lambda: stream()):
        with pytest.raises(TypeError, match="finish its work"):
            client.once(name, "a", remember=DAY)(job)()
    for job in (wrapper, starter):
        with pytest.raises(TypeError, match="finish its work"):
            asyncio.run(aclient.once(name, "a", remember=DAY)(job)())
    with client.once(name, "a", remember=DAY) as due:
        assert due


def test_a_result_that_merely_can_be_awaited_is_a_success_with_one_warning(
    client: Client, aclient: AsyncClient, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    class Row:
        def __await__(self) -> object:
            pytest.fail("awaited")

    async def create() -> Row:
        return row

    row = Row()
    create.__qualname__ = name
    assert [client.once(name, "a", remember=DAY)(lambda: row)() for _ in range(2)] == [row, None]
    assert [asyncio.run(aclient.once(name, "b", remember=DAY)(create)()) for _ in range(2)] == [
        row,
        None,
    ]
    assert asyncio.run(aclient.lock(name)(create)()) is row
    assert caplog.text.count(f"{name} returned an awaitable") == 1


def test_a_cancellation_after_a_success_keeps_the_record(
    aclient: AsyncClient, client: Client, name: str
) -> None:
    async def job(key: str) -> None:
        async with aclient.once(name, key, remember=DAY):
            asyncio.current_task().cancel()

    # The record can outrun one cancellation.
    for key in "abcdefghij":
        with pytest.raises(asyncio.CancelledError):
            asyncio.run(job(key))
        with client.once(name, key, remember=DAY) as due:
            assert due is None


def test_a_misused_job_is_refused() -> None:
    async def coroutine() -> None:
        pass

    def generator() -> object:
        yield

    client = Client()
    for once, job in [
        (client.once("a", "b", remember=DAY), coroutine),
        (client.once("a", "b", remember=DAY), generator),
        (AsyncClient().once("a", "b", remember=DAY), print),
    ]:
        with pytest.raises(TypeError):
            once(job)
    for once, error, cause in [
        (client.once("a", 2031, remember=DAY), TypeError, "`key`"),
        (client.once("a", "", remember=DAY), InvalidArgument, "key"),
        (client.once_per("a", 0.5), InvalidArgument, "period"),
    ]:
        with pytest.raises(error, match=cause), once:
            pytest.fail("entered")
        with pytest.raises(RuntimeError, match="anew"), once:
            pytest.fail("entered")


def test_any_takes_one_lock_and_says_which(client: Client, aclient: AsyncClient, name: str) -> None:
    async def wait() -> str:
        async with aclient.lock_any(names) as held:
            return held.name

    names = [f"{name}/0", f"{name}/1"]
    slots = client.lock_any(names)
    with ThreadPoolExecutor(1) as pool, slots as first:
        assert not slots.locked()
        with slots as second:
            assert [first.name, second.name] == names and slots.locked()
            assert not slots.acquire(False) and not slots.acquire(timeout=0.01)
            waiter = pool.submit(asyncio.run, wait())
            wait_until(lambda: client.show(names[1]).waiting)
        assert waiter.result(PATIENCE) == names[1]
    with pytest.raises(InvalidArgument):
        client.lock_any([]).acquire()
    with pytest.raises(TypeError):
        client.lock_any(name)


def test_all_takes_every_lock_or_none(client: Client, rival: Client, name: str) -> None:
    first, second = names = [f"{name}/0", f"{name}/1"]
    both = client.lock_all([second, first, second])
    with rival.lock(second):
        assert both.locked()
        assert not both.acquire(False) and not both.acquire(timeout=0.01)
        assert rival.lock(first).acquire(timeout=PATIENCE)
    rival.close()
    with client.lock_all(names, timeout=PATIENCE):
        pass
    with client.lock_all(names, timeout=1e-6) as held:
        held.set_value("both")
        holders = {it: client.show(it).holders[0] for it in names}
        assert held.tokens == {name: it.token for name, it in holders.items()}
        assert (held.name, held.token) == (first, holders[first].token)
        assert {it.value for it in holders.values()} == {"both"}
    assert not both.locked()
    for terms in {"shared": True}, {"permits": 2}:
        with client.lock_all(names, **terms), client.lock_all(names, timeout=0, **terms):
            assert not both.acquire(False)
    with pytest.raises(InvalidArgument):
        client.lock_all([])


def test_the_loss_of_one_of_all_cancels_the_block_and_frees_the_rest(
    aclient: AsyncClient, servers: Servers, name: str
) -> None:
    async def main() -> None:
        both = aclient.lock_all([f"{name}/0", f"{name}/1"])
        with pytest.raises(LockLost):
            async with both as held:
                servers.break_lock(f"{name}/1", held.tokens[f"{name}/1"])
                await asyncio.Event().wait()
        assert not await both.locked()

    asyncio.run(main())


def test_a_ticket_outlives_its_process(client: Client, name: str, start: Start) -> None:
    (line,) = start(f"""
        with lockservice.Client() as client:
            ticket = client.acquire_ticket(NAME, lease={LONG_LEASE}, value="order")
        assert ticket.secret not in repr(ticket) + str(ticket)
        print(ticket.secret, ticket.token)
    """).finish()
    secret, token = line.split()
    assert [it.value for it in client.show(name).holders] == ["order"]
    for timeout in (0, 0.01):
        with pytest.raises(LockTimeout):
            client.acquire_ticket(name, lease=LONG_LEASE, timeout=timeout)
    assert client.renew_ticket(secret) == int(token)
    client.release_ticket(secret)
    with client.lock(name, timeout=0):
        for operation in (client.renew_ticket, client.release_ticket):
            with pytest.raises(LockLost):
                operation(secret)
    with pytest.raises(InvalidArgument) as raised:
        client.renew_ticket(secret + "!")
    assert secret not in str(raised.value)


def test_a_resumed_ticket_is_renewed_and_released(client: Client, rival: Client, name: str) -> None:
    ticket = client.acquire_ticket(name, lease=SHORT_LEASE)
    with client.resume_ticket(ticket) as held:
        assert not rival.lock(name).acquire(timeout=1.5 * SHORT_LEASE)
        assert (held.token, held.lost) == (ticket.token, False) and held.safe_for > 0
        assert (held.name, held.tokens) == ("", {name: ticket.token})
    assert not rival.lock(name).locked()


def test_tickets_in_asyncio(aclient: AsyncClient, servers: Servers, name: str) -> None:
    async def main() -> None:
        ticket = await aclient.acquire_ticket(name, lease=LONG_LEASE, permits=2)
        other = await aclient.acquire_ticket(name, lease=LONG_LEASE, permits=2)
        assert await aclient.renew_ticket(ticket) == ticket.token
        await aclient.release_ticket(other)
        with pytest.raises(LockLost):
            async with aclient.resume_ticket(ticket):
                servers.break_lock(name, ticket.token)
                await asyncio.Event().wait()
        assert not await aclient.lock(name).locked()

    asyncio.run(main())


def test_a_ticket_that_is_cancelled_at_its_grant_is_released(
    aclient: AsyncClient, rival: Client, name: str
) -> None:
    async def main() -> None:
        waiter = asyncio.create_task(aclient.acquire_ticket(name, lease=LONG_LEASE))
        await asyncio.sleep(0)
        wait_until(lambda: asyncio.get_running_loop()._selector.select(0))
        assert rival.show(name).locked
        waiter.cancel()
        await asyncio.wait([waiter])

    asyncio.run(main())
    wait_until(lambda: not rival.show(name).locked)


def test_a_ticket_for_any_lock_names_it(client: Client, aclient: AsyncClient, name: str) -> None:
    names = [f"{name}/0", f"{name}/1"]
    first = client.acquire_any_ticket(names, lease=LONG_LEASE, value="first")
    second = asyncio.run(aclient.acquire_any_ticket(names, lease=LONG_LEASE))
    assert [first.name, second.name] == names
    assert [(it.token, it.value) for it in client.show(names[0]).holders] == [
        (first.token, "first")
    ]
    with pytest.raises(LockTimeout):
        client.acquire_any_ticket(names, lease=LONG_LEASE, timeout=0)
    client.release_ticket(second)
    assert client.acquire_any_ticket(names, lease=LONG_LEASE).name == names[1]


def test_each_end_of_a_job_is_reported_and_survives_a_failover(own_servers: Servers) -> None:
    with Client(lease=LONG_LEASE) as client:
        with client.once("succeeded", "key", remember=DAY):
            pass
        for name, error in [("failed", ValueError), ("interrupted", KeyboardInterrupt)]:
            with pytest.raises(error), client.once(name, "key", remember=DAY):
                raise error("a secret")
        with pytest.raises(LockLost), client.once("hung", "key", remember=DAY, at_most=1) as due:
            due.wait_lost(PATIENCE)

        async def run(name: str, begun: asyncio.Event, at_most: float | None) -> None:
            async with AsyncClient(lease=LONG_LEASE) as other:
                async with other.once(name, "key", remember=DAY, at_most=at_most):
                    begun.set()
                    await asyncio.sleep(PATIENCE)

        async def main() -> None:
            with pytest.raises(LockLost):
                await run("task-hung", asyncio.Event(), 1)
            task = asyncio.create_task(run("task-cancelled", begun := asyncio.Event(), None))
            await begun.wait()
            task.cancel()
            await asyncio.wait([task])

        asyncio.run(main())
        wait_until(lambda: len(client.history().grants) == 6)
        own_servers.kill_leader()
        assert {it.name: it.outcome for it in client.history().grants if it.is_job} == {
            "succeeded": "succeeded",
            "failed": "failed",
            "interrupted": "stopped",
            "hung": "at_most",
            "task-hung": "at_most",
            "task-cancelled": "stopped",
        }
    assert own_servers.lockc("jobs", "check", "--failing", check=False).count("last run") == 5
