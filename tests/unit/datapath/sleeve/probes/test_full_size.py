"""Tests which echoes prove that a path carries full-size frames."""

from datapath.sleeve.probes.full_size import FullSizeCheck


def test_only_a_probe_that_was_sent_after_a_doubt_proves_the_mtu() -> None:
    check = FullSizeCheck(now_ms=0)
    check.sent(1, now_ms=0)
    check.doubt()
    check.sent(2, now_ms=250)

    check.echoed(1)
    assert check.is_due(500, is_resting=False), "the path may have changed since the first probe"

    check.echoed(2)
    assert not check.is_due(750, is_resting=False)
