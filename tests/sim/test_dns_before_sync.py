"""Tests that a joining host never answers NXDOMAIN for a container that is already running on another host."""

import pytest

from core.effects import ServeNames
from core.replica import Replica
from sim.actions import Attach, HostIndex, SlowDisk, Start
from tests.sim.turnover import Network

H0, H1 = map(HostIndex, range(2))


@pytest.mark.parametrize("delay_ms", [0, 300, 1_500])
def test_dns_zone_of_a_joining_host_is_partial_until_it_has_the_remote_records(
    delay_ms: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The neighbour publishes its end of the link only after writing it to disk, which can be after its records."""
    network = Network("pP", kernels=True)
    network.do(Attach(H0, "web"), SlowDisk(H0, delay_ms), then_s=10)
    apply, pushed = Replica.apply, list[ServeNames]()

    def recording(replica: Replica, *arguments):
        effects = apply(replica, *arguments)
        if replica.config.nickname == "h1":
            pushed.extend(effect for effect in effects if isinstance(effect, ServeNames))
        return effects

    monkeypatch.setattr(Replica, "apply", recording)
    network.do(Start(H1), then_s=20)
    first_complete = [push.is_partial for push in pushed].index(False)
    assert "web.weave.local." in {answers.key for push in pushed[: first_complete + 1] for answers in push.names}
