"""Tests that the launch and the doctor name a data directory from which containers cannot run the proxy's shim."""

import os

import pytest

from tests.kernel.edge_world import World
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [pytest.mark.nightly("an unusual file system"), NEEDS_PRIVILEGES]
SCRIPT = """
exec 2>&1; mount -t tmpfs -o {flag} none {directory}
weave launch --data-dir {directory}/data --plugin=false --docker-api=unix://{directory}/docker.sock -H unix://{directory}/proxy.sock
weave doctor
weave set --proxy=false; echo WITHOUT THE PROXY; weave doctor
weave stop
"""


@pytest.mark.parametrize(("flag", "count"), [("noexec", 2), ("exec", 0)])
def test_noexec_is_named_as_long_as_the_proxy_is_on(
    tmp_path_factory: pytest.TempPathFactory, flag: str, count: int
) -> None:
    directory = tmp_path_factory.mktemp("var")
    with quiet_lab(lab_file(f"wnx{os.getpid()}", "A", launch=None)) as lab:
        script = SCRIPT.format(flag=flag, directory=directory)
        output = World(lab).run("A", "unshare", "--mount", "sh", "-c", script)
    with_proxy, without = output.split("WITHOUT THE PROXY")
    assert with_proxy.count("is mounted with noexec") == count, output
    assert "noexec" not in without
