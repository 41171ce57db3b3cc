"""Tests that the sleeve process works without root privileges."""

from dataclasses import replace
from pathlib import Path

from datapath.sleeve.spare_sockets import POOL_SIZE
from datapath.sleeve_user import USER
from tests.kernel.sleeve.traffic import ping
from tests.kernel.sleeve.worker_world import SleeveHost, tunnel
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


def test_sleeve_process_is_unprivileged_and_gets_sockets_from_the_agent(
    encrypted: tuple[SleeveHost, SleeveHost],
) -> None:
    one, _ = encrypted
    lines = Path(f"/proc/{one.sleeve.pid}/status").read_text().splitlines()
    status = {name: values for name, *values in map(str.split, lines)}
    assert status["Uid:"] == status["Gid:"] == [str(USER)] * 4
    assert (status["Groups:"], status["NoNewPrivs:"]) == ([], ["1"])
    assert int(status["CapPrm:"][0], 16) in (0, 1 << 39), "old kernels need CAP_BPF for reading counters"
    for number in range(10, 10 + 3 * POOL_SIZE):
        wanted = tunnel(number, f"198.18.0.{number}", outbound=True, is_sealed=True)
        one.sleeve.set_tunnel(replace(wanted, session=f"{number:02x}" * 8), bytes([number]) * 32)
    one.wait(lambda: len(one.sh("ss", "-Hun").stdout.splitlines()) == 1 + 3 * POOL_SIZE, 60)
    assert "uid:" not in one.sh("ss", "-Huane").stdout, "all are root's, so no other user can share their port"
    assert "3 received" in ping(one)
