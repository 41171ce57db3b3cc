"""Today's agent starts under systemd on the disks of an old release, as after a reboot, and keeps their state."""

import json
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.docker.systemd_host import NEEDS, eventually
from tests.stored_data import summary
from tests.stored_data.hosts import Host, Switch
from tests.stored_data.releases import has
from tests.stored_data.sample import HOSTS, reported, unpack

pytestmark = [*NEEDS, pytest.mark.system]
BETWEEN = pytest.mark.nightly("test_samples.py opens the files of every release")


@pytest.fixture
def hosts(version: str, tmp_path: Path) -> Iterator[list[Host]]:
    """The hosts of a sample, without Docker."""
    (sample := tmp_path / "sample").mkdir()
    unpack(version, sample)
    with ExitStack() as stack:
        switch = Switch("switch")
        switch.boot()
        stack.callback(switch.power_off)
        hosts = [Host(tmp_path, number + 1) for number in range(len(HOSTS))]
        for host in hosts:
            shutil.copytree(sample / host.name, host.disk, symlinks=True, dirs_exist_ok=True)
            stack.callback(host.crash)
            host.boot()
            host.plug_into(switch)
        yield hosts


@pytest.mark.parametrize(
    "version", ["0.1.0", "0.16.0", "0.18.0", *(pytest.param(version, marks=BETWEEN) for version in ("0.6.0", "0.12.0"))]
)
def test_a_network_resumes_with_the_state_of_an_old_release(version: str, hosts: list[Host]) -> None:
    host1, host2, host3 = hosts
    for host in (host3, host1):
        host("systemctl", "start", "weave")
    if has(version, "published placement"):
        # host2 has not run today's code yet, so its old facts are the only sign of the database.
        claims = json.loads(host1("busybox", "wget", "-qO-", "http://127.0.0.1:6784/projects/data"))["Claims"]
        storage = " shop_orders" if has(version, "claims") else ""
        assert f"shop/db on host2{storage}" in summary.claims(claims)
    host2("systemctl", "start", "weave")
    eventually(lambda: "established" in host1("weave", "status", "connections"))

    for host in hosts:
        expected, report = reported(version, host.name), json.loads(host("weave", "report"))
        actual = {**summary.of_report(report), "connected": summary.connected(report)}
        # The containers have not survived the reboot.
        assert _exposed(actual.pop("addresses")) == _exposed(expected["addresses"])
        assert actual == {key: expected[key] for key in actual}
    eventually(lambda: host2.run("weave", "dns-lookup", "printer") == "192.0.2.9")
    if has(version, "lock"):
        assert summary.invitations(host2("weave", "invite", "--list")) == reported(version, "host2")["invitations"]


def _exposed(addresses: list[str]) -> list[str]:
    return [line for line in addresses if line.startswith("weave:expose ")]
