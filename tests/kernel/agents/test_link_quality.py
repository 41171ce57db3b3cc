"""Compares the link quality that real agents report with what `ping` measures, on a link with delay and loss."""

import pytest

from tests.kernel.agents.impaired_link import impaired_pair, metric, ping_figures
from tests.kernel.agents.transport_lab import address
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually_contains

pytestmark = [pytest.mark.nightly("waits for the timeouts of real agents"), NEEDS_PRIVILEGES]
PINGS, PING_SIZE = 1_300, 1_000
"""At 20 a second, they take just long enough for the loss to count as lasting."""
LOSS_TOLERANCE = 0.12
"""Four standard deviations for one minute of probes. `test_link_meter.py` checks the accuracy after five minutes."""


def test_metrics_and_doctor_agree_with_ping() -> None:
    with impaired_pair(delay_s=0.1, loss=0.1) as lab:
        options = ("-q", "-c", str(PINGS), "-i", "0.05", "-s", str(PING_SIZE))
        round_trip_s, loss = ping_figures(lab.run("A.a", "ping", *options, address(lab, "B", "b")))
        for host in "AB":
            assert metric(lab, host, "weave_link_round_trip_seconds") == pytest.approx(round_trip_s, rel=0.2)
            assert metric(lab, host, "weave_link_loss_ratio") == pytest.approx(loss, abs=LOSS_TOLERANCE)
        assert metric(lab, "A", "weave_peer_sent_bytes_total") == pytest.approx(PINGS * PING_SIZE, rel=0.1)
        assert metric(lab, "A", "weave_peer_received_bytes_total") == pytest.approx(
            PINGS * PING_SIZE * (1 - loss), rel=0.1
        )
        eventually_contains(lambda: lab.run("A", "weave", "doctor").stdout, "the link to B keeps losing packets")
        assert "link to B: round trip " in lab.run("A", "weave", "why", "B").stdout
