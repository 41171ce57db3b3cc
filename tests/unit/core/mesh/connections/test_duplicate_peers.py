"""Tests how two hosts with the same peer name are refused and reported."""

from core.attach.attachments import TIMER
from core.effects import Answer, Hangup
from core.mesh.connections.duplicate_peers import DISPUTE_MS, RESERVED_MS
from core.protocol.messages import Digest, Heartbeat, NameTaken
from tests.support.problems import problem_lines
from tests.unit.core.attach.attaching_host import Host
from tests.unit.core.mesh.connections.peers import link_fact
from tests.unit.core.playbook import HIGH, LOW, Playbook, hello, of, sent


def host_with_duplicate_peer() -> Playbook:
    """Return a host that has rejected a second host with the same peer name as its neighbour."""
    host = Playbook()
    host.start()
    host.session(1, HIGH, uid=1)
    host.link(2, host="10.0.0.77")
    host.hears(2, hello(HIGH, uid=2))
    effects = host.hears(1, Heartbeat(answers=1))
    assert [hangup.link for hangup in of(effects, Hangup)] == [2]
    (rejection,) = sent(effects, NameTaken)
    assert rejection.why == (
        f"another host with the name {HIGH} is connected from 10.0.0.9: "
        "give one of them another name: run 'weave set --name' there with an unused one"
    )
    return host


def test_duplicate_of_a_connected_peer_name_is_rejected_with_the_reason() -> None:
    host = host_with_duplicate_peer()
    assert host.replica.mesh.sessions.links[HIGH] == 1
    assert problem_lines(host.replica.mesh) == (
        f"two hosts have the name {HIGH}: the one at 10.0.0.9 keeps it here, n9 at 10.0.0.77 was refused; "
        "give one of them another name: run 'weave set --name' there with an unused one",
    )


def test_duplicate_peer_name_is_reserved_temporarily_for_its_first_holder() -> None:
    host = host_with_duplicate_peer()
    host.link_down(1)
    host.advance(RESERVED_MS - 1)
    assert sent(host.session(3, HIGH, uid=2, host="10.0.0.77"), NameTaken)
    host.session(4, HIGH, uid=1, host="10.0.0.10")
    assert host.replica.mesh.sessions.links[HIGH] == 4, "the first holder reconnects from another address"
    host.link_down(4)
    host.session(5, HIGH, uid=3, host="10.0.0.10")
    assert host.replica.mesh.sessions.links[HIGH] == 5, "the first holder has restarted"
    host.link_down(5)
    host.advance(RESERVED_MS - 1)
    assert sent(host.session(6, HIGH, uid=2, host="10.0.0.77"), NameTaken)
    host.advance(1)
    host.session(7, HIGH, uid=2, host="10.0.0.77")
    assert host.replica.mesh.sessions.links[HIGH] == 7, "the reservation has expired"


def test_peer_name_conflict_expires_without_further_rejections() -> None:
    host = host_with_duplicate_peer()
    host.advance(DISPUTE_MS)
    host.link_down(1)
    assert problem_lines(host.replica.mesh) == ()
    host.session(2, HIGH, uid=3)
    assert host.replica.mesh.sessions.links[HIGH] == 2


def test_host_rejected_by_all_neighbours_is_out_of_sync_and_raises_an_alarm() -> None:
    host = Playbook()
    host.start()
    host.session(1, HIGH)
    host.hears(1, Digest(host.replica.store.digest.root))
    assert host.replica.mesh.in_sync
    host.link_down(1)
    host.session(2, HIGH)
    host.hears(2, NameTaken("another host"))
    assert not host.replica.mesh.in_sync
    assert problem_lines(host.replica.mesh) == (f"{HIGH} rejects this host: another host",)
    assert link_fact(host, HIGH) is None, "the link is not used for traffic"
    host.session(3, LOW)
    assert not host.replica.mesh.in_sync, "a Hello alone does not show that the peer accepts this host"
    host.hears(3, Digest(0))
    assert host.replica.mesh.in_sync, "a peer has accepted this host"
    host.session(4, HIGH)
    host.hears(4, Digest(0))
    assert problem_lines(host.replica.mesh) == ()


def test_waiting_detach_is_refused_with_the_reason_while_the_host_is_rejected() -> None:
    host = Host()
    host.attach("10.2.1.1/24")
    host.process(host.book.session(1, HIGH))
    host.process(host.book.hears(1, NameTaken("another host")))
    host.detach("10.2.1.1/24")
    (answer,) = of(host.book.fire_timer(TIMER), Answer)
    assert answer.reply.why == "it will be detached when this is resolved: another host"
