"""Signals, forks, greenlets, the GIL and the exit: each in a program of its own."""

from __future__ import annotations

import signal
import sysconfig
import time

import pytest
from support import (
    CLEANUP_SECONDS,
    LONG_LEASE,
    PATIENCE,
    SHORT_LEASE,
    Servers,
    Start,
    wait_stopped,
    wait_until,
)

from lockservice import Client

# For long tests of the process itself, to which the servers make no difference.
one_engine = pytest.mark.parametrize("shared_servers", ["pair"], indirect=True)

WAITERS = {
    "ticket": f"lockservice.Client().acquire_ticket(NAME, lease={LONG_LEASE})",
    "any": f"lockservice.Client(lease={LONG_LEASE}).lock_any([NAME]).acquire()",
    "once": f"lockservice.Client(lease={LONG_LEASE}).once(NAME, 'k', remember=60).__enter__()",
    "blocking": f"lockservice.Client(lease={LONG_LEASE}).lock(NAME).acquire()",
    "asyncio": f"asyncio.run(lockservice.asyncio.Client(lease={LONG_LEASE}).lock(NAME).acquire())",
}


@pytest.mark.parametrize("form", WAITERS)
def test_ctrl_c_interrupts_a_wait_and_leaves_the_queue(
    rival: Client, name: str, start: Start, form: str
) -> None:
    with rival.lock(name):
        program = start(f"""
            signal.signal(signal.SIGINT, signal.default_int_handler)
            try:
                {WAITERS[form]}
            except KeyboardInterrupt:
                os.kill(os.getpid(), signal.SIGSTOP)
                print("interrupted")
                input()
        """)
        wait_until(lambda: rival.show(name).waiting == 1)
        begun = time.monotonic()
        program.process.send_signal(signal.SIGINT)
        wait_stopped(program.process.pid)
        has_given_up = time.monotonic() - begun >= CLEANUP_SECONDS
        assert has_given_up or rival.show(name).waiting == 0
        program.process.send_signal(signal.SIGCONT)
        wait_until(lambda: rival.show(name).waiting == 0)
        program.proceed()
        assert program.finish() == ["interrupted"]


def test_no_thread_of_the_package_takes_a_signal(servers: Servers, start: Start) -> None:
    program = start("""
        with lockservice.Client().lock(NAME):
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
            os.kill(os.getpid(), signal.SIGTERM)
        print(signal.sigwait([signal.SIGTERM]) == signal.SIGTERM)
    """)
    assert program.finish() == ["True"]


def test_a_call_that_keeps_the_gil_keeps_the_lock(rival: Client, name: str, start: Start) -> None:
    program = start(f"""
        import ctypes
        with lockservice.Client(lease={SHORT_LEASE}).lock(NAME):
            print("held")
            ctypes.PyDLL(None).getchar()
    """)
    assert program.line() == "held"
    assert not rival.lock(name).acquire(timeout=1.5 * SHORT_LEASE)
    program.proceed()
    assert program.finish(may_be_at_risk=True) == []


@pytest.mark.skipif(not sysconfig.get_config_var("Py_GIL_DISABLED"), reason="the GIL is built in")
def test_the_import_enables_the_gil_of_a_free_threaded_interpreter(start: Start) -> None:
    assert start("print(sys._is_gil_enabled())").line() == "True"


def test_an_inherited_client_works_as_a_new_one(servers: Servers, start: Start) -> None:
    program = start("""
        import multiprocessing
        client, aclient = lockservice.Client(), lockservice.asyncio.Client()
        os.environ["LOCK_SERVERS"] = "unix:/changed"
        observer = client.observe(NAME)

        def session(_=None):
            with client.lock(NAME):
                assert asyncio.run(aclient.lock(NAME).locked())
                return next(observer)[0].session

        first = session()
        with multiprocessing.get_context("fork").Pool(2, maxtasksperchild=1) as pool:
            print(len({first, *pool.map(session, range(4), chunksize=1)}))
        with client.lock(NAME):
            print(client.show(NAME).holders[0].session == first)
    """)
    assert program.finish() == ["5", "True"]


@pytest.mark.parametrize("kind", ["lock", "rlock"])
@pytest.mark.parametrize("leave", ["sys.exit()", "client.close()"])
def test_an_inherited_guard_is_lost_and_the_parent_keeps_its_lock(
    rival: Client, name: str, start: Start, kind: str, leave: str
) -> None:
    program = start(f"""
        client = lockservice.Client()
        lock = client.{kind}(NAME)
        try:
            with lock as held:
                if os.fork() == 0:
                    print(held.lost, held.wait_lost(), held.safe_for, lock.acquire(False))
                    {leave}
                else:
                    print(os.wait()[1], held.lost, held.token)
                    input()
        except lockservice.LockLost:
            assert held.lost
            del held, lock, client
    """)
    assert program.line() == "True True 0.0 False"
    assert program.line() == f"0 False {rival.show(name).holders[0].token}"
    program.proceed()
    assert program.finish() == []
    assert not rival.show(name).locked


def test_a_child_that_drops_what_it_inherited_uses_no_descriptor(
    servers: Servers, start: Start
) -> None:
    """A daemon closes all descriptors after its fork, and gives their numbers to its own files."""
    program = start("""
        import gc, tempfile
        lock = lockservice.Client().lock(NAME)
        lock.__enter__()
        if os.fork() == 0:
            with tempfile.TemporaryFile() as file:
                for number in range(3, 64):
                    os.dup2(file.fileno(), number)
                del lock
                gc.collect()
                print({os.fstat(number).st_size for number in range(3, 64)})
            os._exit(0)
        os.wait()
    """)
    assert program.finish() == ["{0}"]


def test_a_forked_child_logs(servers: Servers, name: str, start: Start) -> None:
    program = start("""
        client = lockservice.Client()
        client.show(NAME)
        if os.fork() == 0:
            print(client.lock(NAME).acquire() and client.show(NAME).holders[0].token)
        input()
    """)
    servers.break_lock(name, int(program.line()))
    wait_until(lambda: "the lock is lost" in program.stderr())


@one_engine
def test_a_fork_during_the_first_call_of_another_thread_is_safe(
    servers: Servers, start: Start
) -> None:
    """The first call initializes the statics of the clerk, which a child inherits as they are."""
    program = start(f"""
        def fork(work):
            if pid := os.fork():
                return pid
            signal.alarm({PATIENCE // 2})
            os._exit(work() or 0)

        def hold():
            with client.lock(NAME, shared=True):
                pass

        def trial():
            global client
            client, children = lockservice.Client(), []
            first = threading.Thread(target=hold)
            first.start()
            while first.is_alive() and len(children) < 8:
                children.append(fork(hold))
            return any([os.waitpid(pid, 0)[1] for pid in children])

        print({{os.waitpid(fork(trial), 0)[1] for _ in range(15)}})
    """)
    assert program.finish() == ["{0}"]


@one_engine
@pytest.mark.parametrize("is_started", [True, False])
def test_a_fork_pauses_the_runtime_but_not_for_ever(
    servers: Servers, start: Start, is_started: bool
) -> None:
    """A hook that is older than the import runs after that of the package."""
    source = f"""
        def during_the_fork():
            call = threading.Thread(target=client.show, args=[NAME])
            call.start()
            call.join(0.2)
            print(call.is_alive())
            call.join()

        client = lockservice.Client()
        if {is_started}:
            client.show(NAME)
        if os.fork() == 0:
            os._exit(0)
    """
    hook = "import os; os.register_at_fork(before=lambda: during_the_fork())"
    assert start(source, before=hook).finish() == ["True"]


def test_greenlets_take_turns(servers: Servers, start: Start) -> None:
    source = """
        client, turns = lockservice.Client(), []

        def work(lock):
            for _ in range(2):
                with lock:
                    turns.append("in")
                    while len(turns) < 7 and not client.show(NAME).waiting:
                        gevent.sleep(0.01)
                    turns.append("out")

        for lock in client.lock(NAME), client.rlock(NAME):
            turns.clear()
            gevent.joinall([gevent.spawn(work, lock) for _ in range(2)], raise_error=True)
            print(turns == ["in", "out"] * 4)
        with client.lock(NAME):
            with gevent.Timeout(0.05, False):
                lockservice.Client().lock(NAME).acquire(timeout=60)
            print(client.show(NAME).waiting)
    """
    program = start(source, before="import gevent.monkey; gevent.monkey.patch_all()")
    assert program.finish() == ["True", "True", "0"]


@one_engine
def test_a_client_that_was_used_before_the_patch_blocks_only_its_greenlet(
    servers: Servers, start: Start
) -> None:
    program = start("""
        lock = lockservice.Client().lock(NAME)
        lock.acquire()
        import gevent.monkey
        gevent.monkey.patch_all(ssl=False)
        waiter = gevent.spawn(lock.acquire)
        gevent.sleep(0)
        lock.release()
        print(waiter.get())
    """)
    assert program.finish() == ["True"]


@one_engine
def test_gevent_can_wait_for_all_greenlets_and_still_logs(
    servers: Servers, name: str, start: Start
) -> None:
    source = """
        lock = lockservice.Client().lock(NAME)
        gevent.spawn(lock.acquire)
        gevent.wait()
        print(lock.held.token)
        gevent.os.tp_read(0, 1)
    """
    program = start(source, before="import gevent.monkey; gevent.monkey.patch_all()")
    servers.break_lock(name, int(program.line()))
    wait_until(lambda: "the lock is lost" in program.stderr())


@one_engine
def test_the_threads_of_eventlet_take_turns(servers: Servers, start: Start) -> None:
    source = """
        client = lockservice.Client()
        with client.rlock(NAME):
            waiter = eventlet.spawn(client.rlock(NAME).acquire)
            while not client.show(NAME).waiting:
                eventlet.sleep(0.01)
        print(waiter.wait())
    """
    before = "import warnings; warnings.simplefilter('ignore'); import eventlet; "
    assert start(source, before=before + "eventlet.monkey_patch()").finish() == ["True"]


@one_engine
def test_a_daemon_can_close_all_descriptors_before_the_first_call(
    servers: Servers, start: Start
) -> None:
    """python-daemon does not fork under a service manager."""
    program = start("""
        client = lockservice.Client()
        os.closerange(3, 1024)
        with client.lock(NAME), lockservice.Client() as new:
            print(new.lock(NAME).locked())
    """)
    assert program.finish() == ["True"]


@one_engine
def test_120_short_asyncio_programs_exit_cleanly(servers: Servers, start: Start) -> None:
    """Each ends while a call is in flight. They are forked before the import, to start sooner."""
    source = """
        async def main(client):
            async with client.lock(NAME, shared=True):
                pass
            global last
            last = asyncio.create_task(client.lock(NAME, shared=True).acquire())
            await asyncio.sleep(0)

        loop = asyncio.new_event_loop()
        loop.set_exception_handler(lambda *_: None)
        loop.run_until_complete(main(lockservice.asyncio.Client()))
    """
    forks = """
import asyncio, os
statuses = []
while len(statuses) < 120 and os.fork():
    statuses.append(os.wait()[1])
if len(statuses) == 120:
    raise SystemExit(print(set(statuses)))
"""
    assert start(source, before=forks).finish() == ["{0}"]


@pytest.mark.parametrize(
    "hold",
    [
        "lock = client.lock(NAME); lock.acquire()",
        "lock = client.lock(NAME); lock.__enter__()",
        "block = generator(); next(block)",
    ],
    ids=["acquire", "with", "generator"],
)
def test_the_exit_keeps_the_lock_while_a_daemon_thread_can_work(
    rival: Client, name: str, start: Start, hold: str
) -> None:
    """The last object that the exit collects waits, so the process stays in its finalization."""
    program = start(f"""
        import ctypes, types

        def generator():
            with client.lock(NAME):
                yield

        class Last:
            def __del__(self, write=os.write, read=os.read):
                self.globals.clear()
                write(1, b"finalizing\\n")
                read(0, 1)

        client = lockservice.Client(lease={SHORT_LEASE})
        {hold}
        threading.Thread(target=ctypes.CDLL(None).pause, daemon=True).start()
        sys.modules["last"] = types.ModuleType("last")
        sys.modules["last"].last = Last()
        Last.globals = globals()
    """)
    assert program.line() == "finalizing"
    assert not rival.lock(name).acquire(timeout=0.5)
    program.proceed()
    assert program.finish(may_be_at_risk=True) == []
    assert rival.lock(name).acquire(timeout=PATIENCE)


def test_sigterm_leaves_the_lock_to_its_lease(rival: Client, name: str, start: Start) -> None:
    program = start(f"""
        with lockservice.Client(lease={LONG_LEASE}).lock(NAME):
            print("held")
            input()
    """)
    assert program.line() == "held"
    program.process.terminate()
    assert program.process.wait(PATIENCE) == -signal.SIGTERM
    assert rival.show(name).locked


def test_the_exit_does_not_close_an_asyncio_client(servers: Servers, start: Start) -> None:
    program = start("""
        import types

        @types.coroutine
        def pause():
            yield

        async def work():
            async with client:
                await pause()

        class Last:
            def __del__(self, write=os.write):
                self.work.close()
                write(1, b"closed" if self.connection._is_closed else b"open")

        client, last = lockservice.asyncio.Client(), Last()
        last.work, last.connection = work(), client._connection
        last.work.send(None)
        sys.modules["last"] = types.ModuleType("last")
        sys.modules["last"].last = last
        del last
    """)
    assert program.finish() == ["open"]


def test_the_exit_does_not_wait_for_daemon_threads(rival: Client, name: str, start: Start) -> None:
    program = start("""
        client, turns = lockservice.Client(), threading.Semaphore(0)

        def work():
            while True:
                with client.lock(NAME):
                    turns.release()

        for _ in range(4):
            threading.Thread(target=work, daemon=True).start()
        for _ in range(20):
            turns.acquire()
    """)
    assert program.finish() == []
