"""Tests the transfer of an ephemeral host's free addresses at shutdown."""

from core.effects import Refusal
from core.events import HandBack
from core.facts.keys import ephemeral_key
from core.facts.types import EphemeralRecord, put
from core.ipam.removal.hand_back import TIMER
from tests.laws.ipam_cluster import Host
from tests.unit.core.ipam.removal.rmpeer import three_hosts


def hand_back(host: Host) -> int:
    request = host.cluster.new_request()
    host.do(lambda: host.allocator.hand_back(request, HandBack()))
    return request


def test_free_addresses_go_to_a_permanent_host_and_those_in_use_stay() -> None:
    cluster, ephemeral, _, leaving = three_hosts()
    ephemeral.do(lambda: ephemeral.context.write(put(ephemeral_key(), EphemeralRecord(600_000, "0"))))
    leaving.allocate("kept")
    cluster.settle()
    request = hand_back(leaving)
    cluster.settle()
    assert leaving.reply(request).endswith("free addresses back to h2")
    assert len(leaving.allocator.held("kept")) == 1
    cluster.check_safety()


def test_hand_back_is_refused_if_no_other_host_is_reachable() -> None:
    cluster, leaving, _, _ = three_hosts()
    cluster.partition(leaving)
    request = hand_back(leaving)
    assert leaving.answers[request] == Refusal("no other host is reachable")


def test_unconfirmed_hand_back_blocks_a_second_one_and_times_out() -> None:
    _, leaving, _, _ = three_hosts()
    first, second = hand_back(leaving), hand_back(leaving)
    assert isinstance(leaving.answers[second], Refusal)
    assert first not in leaving.answers
    leaving.fire(TIMER)
    assert leaving.answers[first] == Refusal("h2 did not confirm the hand-back within 5 seconds")
