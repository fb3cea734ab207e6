"""The driver of examples/http/lock.py. ../protocol.rs describes its lines."""

from __future__ import annotations

import os
import sys
import time
import urllib.error

sys.path.insert(0, "../../../../examples/http")
import lock


class CancelledError(Exception):
    """Leaves the block. Its argument is the order."""


def block() -> None:
    print("blocked")
    while not os.path.exists(os.environ["CONTRACT_UNBLOCK"]):
        time.sleep(0.1)


def work(token: int) -> None:
    print("held", token)
    while (order := input()) != "release":
        if order == "check":
            print("working")
        elif order == "block":
            block()
        else:
            raise CancelledError(order)


def attempt(wait: str) -> None:
    name, lease = os.environ["CONTRACT_NAMES"], int(os.environ["CONTRACT_LEASE"])
    try:
        with lock.lock(name, wait, lease) as token:
            work(token)
        print("released")
    except CancelledError as cancelled:
        if cancelled.args == ("cancel-block",):
            block()
        else:
            print("cancelled")
    except KeyboardInterrupt:
        print("lost")
    except urllib.error.HTTPError as error:
        print("busy" if error.code == 409 else f"failed {error}")
    except TimeoutError as error:
        print("unavailable", error)


def main() -> None:
    print("ready")
    for line in sys.stdin:
        order, *limit = line.split()
        if order == "acquire":
            attempt(f"{limit[0]}ms" if limit else "1h")
        elif order == "check":
            print("idle")


if __name__ == "__main__":
    main()
