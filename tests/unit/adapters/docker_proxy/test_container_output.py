"""Tests the line that the proxy writes to a container's standard error, which the container controls."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import IO

import pytest

from adapters.docker_proxy.container_output import SIZE_MAX, write_line


@contextlib.contextmanager
def process_with(stderr: IO[bytes]) -> Iterator[int]:
    with subprocess.Popen(("cat",), stdin=subprocess.PIPE, stderr=stderr) as process:
        yield process.pid


@pytest.fixture
def pipe() -> Iterator[tuple[IO[bytes], IO[bytes]]]:
    read_fd, write_fd = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    with open(read_fd, "rb", buffering=0) as reader, open(write_fd, "wb", buffering=0) as writer:
        yield reader, writer


def test_pipe_gets_one_line_of_limited_size(pipe: tuple[IO[bytes], IO[bytes]]) -> None:
    reader, writer = pipe
    with process_with(writer) as pid:
        write_line(pid, "x" * 2 * SIZE_MAX)
    assert reader.read() == b"weave: ".ljust(SIZE_MAX, b"x") + b"\n"


def test_full_pipe_does_not_block_the_proxy(pipe: tuple[IO[bytes], IO[bytes]]) -> None:
    _, writer = pipe
    while writer.write(bytes(65_536)):
        continue
    with process_with(writer) as pid, pytest.raises(BlockingIOError):
        write_line(pid, "no address")


def test_regular_file_is_not_written(tmp_path: Path) -> None:
    with (tmp_path / "file").open("wb") as file, process_with(file) as pid:
        write_line(pid, "no address")
    assert (tmp_path / "file").read_bytes() == b""
