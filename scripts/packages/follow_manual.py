"""Follows the manual with a `cluster` or a `pair`, for `check-packages`."""

import contextlib
import re
import sys

from deployment import Deployment
from first_year import FirstYear
from machines import create_switch
from walkthrough import Block, sections


def for_a_pair(block: Block) -> Block:
    text = re.sub(r"[ ,]lock-c\.example(:5100)?", "", block.text)
    return Block(text, None if "lockc status" in text else block.output)


def main(engine: str, stack: contextlib.ExitStack) -> None:
    create_switch()
    deployment = Deployment(engine, stack)
    page = sections("deploy.md")
    if engine == "cluster":
        deployment.walk(page)
        FirstYear(deployment, stack).run()
        deployment.try_crontab()
        deployment.try_timer()
        deployment.try_unit()
        deployment.try_package()
    else:
        pairs = sections("pairs.md")
        configuration, status = pairs["Deploy a pair"]
        cable = pairs["Pull a cable"]
        page = {heading: [for_a_pair(it) for it in blocks] for heading, blocks in page.items()}
        page["Configuration"] = [configuration]
        page["Initialize the cluster"] = [status]
        deployment.walk(page)
        deployment.pull_cables(cable)
        deployment.expect_that_a_cable_reveals_a_firewall(cable[-1])
    print(f"{engine}: the deployment works")


if __name__ == "__main__":
    with contextlib.ExitStack() as cleanup:
        main(sys.argv[1], cleanup)
