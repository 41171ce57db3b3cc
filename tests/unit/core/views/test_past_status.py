"""Tests the status that is reconstructed from the facts of an earlier time."""

import random
from dataclasses import replace

from core.facts.keys import home_key
from core.facts.types import HomeRecord, put
from core.ipam.address_range import universe_of
from core.views.past_status import NOT_IN_HISTORY, Past
from tests.unit.core.views.history import past_of
from tests.unit.core.views.topology_map.facts import ANN, CAT, CONFIG, UNIVERSE, Hosts


def test_nickname_and_ip_range_are_those_of_that_time() -> None:
    today = replace(CONFIG, nickname="renamed", universe=universe_of("10.99.0.0/16"))
    then = past_of(Hosts(), today).describe().config
    assert (then.nickname, then.universe) == ("ann", UNIVERSE)


def test_host_that_allocated_no_addresses_then_has_no_ipam_status() -> None:
    hosts = Hosts()
    hosts.publish(ANN, put(home_key(), HomeRecord("", "")))
    assert past_of(hosts).describe().ipam is None


def test_only_local_interfaces_are_listed_and_their_kernel_state_is_unknown() -> None:
    hosts = Hosts()
    hosts.attach(ANN, "web", "10.32.0.1")
    hosts.attach(CAT, "db", "10.32.0.200")
    (interface,) = past_of(hosts).describe().attachments
    assert (interface.container, interface.is_up, interface.waits_for) == ("web", False, NOT_IN_HISTORY)


def test_history_from_before_the_first_fact_gives_an_empty_status() -> None:
    status = Past(CONFIG, (), 0, random.Random(0)).describe()
    assert (status.facts, status.attachments, status.names) == (0, (), ())
