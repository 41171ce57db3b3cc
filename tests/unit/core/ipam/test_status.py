"""Tests what the IPAM status reports about a removed peer that has returned."""

from tests.laws.ipam_cluster import Host
from tests.unit.core.ipam.removal.rmpeer import remove, three_hosts


def test_all_hosts_report_a_returned_removed_peer_and_its_address_conflicts() -> None:
    cluster, h1, _, dead = three_hosts()
    dead.allocate("old")
    cluster.settle()
    cluster.partition(dead)
    remove(h1, "h3")
    request = dead.allocate("blind")
    dead.commit()
    assert dead.reply(request) == "10.32.0.49/26"
    for index in range(32):
        h1.allocate(f"fill{index}")
    cluster.settle()
    cluster.heal()
    cluster.settle()
    for host in cluster.hosts:
        status = host.allocator.describe()
        assert status is not None
        assert status.conflicts == (
            "10.32.0.49 is used by fill31 on h1 and blind on h3 (h1 removed h3 on 1970-01-01 00:00:00): "
            "restart all but one of them",
        ), host.name
        expected = "another host now owns this host's ranges" if host is dead else "and it has come back"
        (alarm,) = alarms_of(host)
        assert expected in alarm
        assert alarm.endswith("its containers still use 2 addresses that other hosts now own, until they exit")


def test_takeover_alarm_clears_once_the_returned_peer_is_no_longer_affected() -> None:
    cluster, h1, _, dead = three_hosts()
    dead.allocate("old")
    cluster.settle()
    cluster.partition(dead)
    remove(h1, "h3")
    dead.allocate("sign of life")
    cluster.heal()
    cluster.settle()
    assert [len(alarms_of(host)) for host in cluster] == [1, 1, 1]
    dead.free("old")
    dead.free("sign of life")
    cluster.settle()
    (alarm,) = alarms_of(dead)
    assert alarm.endswith("another host now owns this host's ranges; it will request new ranges when it needs them")
    assert [alarms_of(host) for host in cluster.hosts[:2]] == [(), ()]
    dead.allocate("new")
    cluster.settle()
    assert alarms_of(dead) == ()


def alarms_of(host: Host) -> tuple[str, ...]:
    status = host.allocator.describe()
    assert status is not None
    return tuple(item.text for item in status.problems if item.kind != "address-conflict")
