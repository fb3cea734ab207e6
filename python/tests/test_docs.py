"""The examples of the pages, as they are written, and the benchmark."""

from __future__ import annotations

import asyncio
import re
import shutil
import subprocess
import sys
from typing import Any
from unittest.mock import AsyncMock, Mock

import httpx
import pytest
from fastapi import HTTPException
from support import LOCKD, PATIENCE, ROOT, Servers, free_addresses

from lockservice import Client


def run_example(marker: str, page: str = "docs/python.md", **names: object) -> dict[str, Any]:
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    (source,) = (block for block in blocks if marker in block)
    exec(compile(source, page, "exec", dont_inherit=True), names)
    return names


@pytest.mark.parametrize("page", ["README.md", "python/README.md", "docs/python.md"])
def test_the_first_example(servers: Servers, page: str, capsys: pytest.CaptureFixture[str]) -> None:
    held = run_example("jobs/nightly", page)["held"]
    assert capsys.readouterr().out.endswith(f" {held.token}\n")


def test_the_handler(rival: Client) -> None:
    book = AsyncMock()
    settle = run_example("HTTPException", book=book)["settle"]
    with rival.lock("account/7"), pytest.raises(HTTPException, match="409"):
        asyncio.run(settle(7))
    asyncio.run(settle(7))
    book.assert_awaited_once()


def test_the_dependency_serves_more_requests_than_there_are_threads(servers: Servers) -> None:
    async def post(count: int) -> list[httpx.Response]:
        transport = httpx.ASGITransport(app, raise_app_exceptions=False)
        async with httpx.AsyncClient(transport=transport, base_url="http://test") as http:
            return await asyncio.gather(*(http.post("/accounts/8/close") for _ in range(count)))

    close_account = Mock()
    app = run_example("Depends", close_account=close_account)["app"]
    assert {it.status_code for it in asyncio.run(post(200))} == {200}
    tokens = [it.kwargs["token"] for it in close_account.call_args_list]
    assert tokens == sorted(set(tokens)) and len(tokens) == 200
    close_account.side_effect = lambda _, token: servers.break_lock("account/8", token)
    assert asyncio.run(post(1))[0].status_code == 500


def test_the_scheduled_jobs(servers: Servers) -> None:
    send_report = Mock()
    run_example("once_per", send_report=send_report)
    assert send_report.call_count == 2


def test_the_election(servers: Servers) -> None:
    follow = Mock(side_effect=InterruptedError)
    with pytest.raises(InterruptedError):
        run_example("campaign", follow=follow)
    follow.assert_called_once_with(None)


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


@pytest.mark.skipif(not shutil.which("redis-server"), reason="there is no redis-server")
def test_the_benchmark_runs() -> None:
    script = ROOT / "python/benches/compare.py"
    command = [sys.executable, script, "--lockd", LOCKD, "--rounds=2", "--seconds=0.1"]
    output = subprocess.check_output(command, text=True)
    assert "ratio" in output and output.count("longest wait") == 2
