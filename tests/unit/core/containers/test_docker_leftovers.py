"""Tests which of the Docker plugin's interfaces and addresses are released."""

from typing import NamedTuple

from core.containers.docker_leftovers import YOUNG_S, DockerResources, Leftovers, find_leftovers


class Lease(NamedTuple):
    address: str
    since_s: float


LEASE = Lease("10.32.0.1", 100.0)
EMPTY = DockerResources((), (), {})


def test_what_docker_lists_is_kept_whatever_its_age() -> None:
    docker = DockerResources(["e"], [LEASE.address], {"e": 200.0, LEASE.address: 200.0})
    assert find_leftovers({"e": [LEASE.address]}, [LEASE], docker, {"e": 0.0}, 1000.0) == Leftovers(
        (), (), {}, is_complete=True
    )


def test_what_docker_does_not_list_is_released_after_the_grace_period() -> None:
    first = find_leftovers({"e": [LEASE.address]}, [LEASE], EMPTY, {}, 100.0)
    assert first == Leftovers((), (), {"e": 100.0}, is_complete=False)
    second = find_leftovers({"e": [LEASE.address]}, [LEASE], EMPTY, first.missing_since_s, 100.0 + YOUNG_S)
    assert (second.endpoints, second.leases, second.is_complete) == (("e",), (LEASE,), True)


def test_a_failed_release_is_repeated_at_once() -> None:
    found = find_leftovers(
        {"e": [LEASE.address]}, [LEASE], DockerResources((), (), {"e": 101.0, LEASE.address: 101.0}), {}, 101.0
    )
    assert (found.endpoints, found.leases) == (("e",), (LEASE,))


def test_an_address_that_was_assigned_again_after_a_failed_release_is_kept() -> None:
    found = find_leftovers({}, [LEASE], DockerResources((), (), {LEASE.address: 99.0}), {}, 101.0)
    assert (found.leases, found.is_complete) == ((), False)


def test_one_incomplete_list_does_not_release_the_address_of_an_interface() -> None:
    found = find_leftovers({"e": [LEASE.address]}, [LEASE], EMPTY, {}, 1000.0)
    assert (found.endpoints, found.leases, found.is_complete) == ((), (), False)


def test_returned_interface_is_released_at_once_unless_docker_lists_it() -> None:
    def released(listed: str, created_s: float) -> tuple[object, ...]:
        found = find_leftovers(
            {"e": [LEASE.address]}, [LEASE], DockerResources([listed], (), {}, {"e": created_s}), {}, 102.0
        )
        return (*found.endpoints, *found.leases)

    assert released("other", 101.0) == ("e", LEASE)
    assert released("other", 99.0) == ("e",), "the address was assigned again"
    assert released("e", 101.0) == (), "its container is starting"
