"""Tests the TCP and script health checks of service endpoints."""

import asyncio
import contextlib
import os
import socket
from pathlib import Path
from typing import Any

import pytest

from adapters.agent.health_checks.probes import TcpChecks, run_check_program


def test_tcp_check_completes_while_a_duplicate_of_its_socket_is_open() -> None:
    """A forked child holds a copy of every socket until it calls exec, which can take a while on a busy host."""
    problems: list[dict[str, Any]] = []

    async def run() -> str:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, problem: problems.append(problem))
        checks, result = TcpChecks(10.0), loop.create_future()
        with contextlib.closing(socket.create_server(("127.0.0.1", 0))) as server:
            checks.start("127.0.0.1", server.getsockname()[1], result.set_result)
            duplicate = os.dup(next(iter(checks._open)))
            error = str(await result)
            for _ in range(10):
                await asyncio.sleep(0)
            os.close(duplicate)
        checks.close()
        return error

    assert asyncio.run(run()) == ""
    assert problems == []


@pytest.mark.parametrize(
    ("script", "cause"),
    [
        (b"#!/bin/sh\r\nexit 0\r\n", "CRLF"),
        (b"#!/usr/bin/env sh\r\nexit 0\r\n", "CRLF"),
        (b"\xef\xbb\xbf#!/bin/sh\nexit 0\n", "byte order mark"),
        (b"#!/no/such/shell -e\n", "its interpreter /no/such/shell is not installed"),
    ],
)
def test_check_script_with_crlf_bom_or_missing_interpreter_is_diagnosed(
    tmp_path: Path, script: bytes, cause: str
) -> None:
    (tmp_path / "check").write_bytes(script)
    (tmp_path / "check").chmod(0o700)
    assert cause in run_check_program(tmp_path, "check", "127.0.0.1", 80)
