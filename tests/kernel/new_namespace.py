"""Runs a test in a network namespace of its own, which has the veth pair `eth0` and `peer0`."""

import functools
import json
import os
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

ETH0 = 7
"""The index of the veth `eth0` that each test starts with."""


def in_new_namespace(test: Callable[..., None]) -> Callable[..., None]:
    """Run a test on a thread in a new network namespace."""

    def enter_and_run(**arguments: object) -> None:
        os.unshare(os.CLONE_NEWNET)
        run(f"ip link add eth0 index {ETH0} up type veth peer name peer0")
        run("ip link set peer0 up")
        test(**arguments)

    @functools.wraps(test)
    def wrapper(**arguments: object) -> None:
        with ThreadPoolExecutor(1) as thread:
            thread.submit(enter_and_run, **arguments).result()

    return wrapper


def run(command: str) -> str:
    return subprocess.run(command.split(), check=True, stdout=subprocess.PIPE, text=True).stdout


def show(command: str) -> Any:
    program, _, arguments = command.partition(" ")
    return json.loads(run(f"{program} -json -details {arguments}"))
