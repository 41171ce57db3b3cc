"""Tests that a restarted Docker container regains its manually assigned addresses and DNS names.

It does not regain those that were removed, or assigned to another container.
"""

from dataclasses import replace

import pytest

from core.effects import Answer, Ok
from core.events import (
    AttachRequested,
    Command,
    CommandReceived,
    ContainerGone,
    DetachRequested,
    Leave,
    LookupSavedSettings,
    NameAdd,
    NameLookup,
    NameRemove,
    RequestCancelled,
    RestoreNames,
)
from core.facts.types import KeptRecord
from core.persistence.saved_container_settings import ENDED_MAX
from core.types import Instant, RequestId
from tests.unit.core.playbook import ME, Playbook, config, of

WEB, OTHER = "ab" * 32, "cd" * 32


class Host(Playbook):
    """A host whose containers are restarted by Docker."""

    def __init__(self) -> None:
        super().__init__(config())
        self.start()
        self._last = 0

    def run_command(self, command: Command) -> str:
        self._last += 1
        return self._send(CommandReceived(RequestId(self._last), command))

    def attach(
        self,
        *addresses: str,
        container: str = WEB,
        mac: str = "",
        names: tuple[str, ...] = (),
        is_by_hand: bool = True,
    ) -> str:
        self._last += 1
        netns = f"/run/{self._last}"
        request = RequestId(self._last)
        event = AttachRequested(request, container, "ethwe", netns, addresses, True, names, mac)
        return self._send(replace(event, is_by_hand=is_by_hand))

    def detach(self, *addresses: str) -> str:
        self._last += 1
        return self._send(DetachRequested(RequestId(self._last), WEB, "ethwe", addresses))

    def exit_container(self, container: str = WEB, *, is_removed: bool = False) -> None:
        self.wall_ms += 1
        self.happens(ContainerGone(container, is_removed))

    def kept(self, container: str = WEB) -> str:
        return self.run_command(LookupSavedSettings(container, "/run/next"))

    def restore_names(self, container: str = WEB) -> None:
        self.run_command(RestoreNames(container, ()))

    def saved_addresses(self) -> tuple[str, ...]:
        """Return the saved addresses without sending a request, so that this also works when the disk is full."""
        record = self.replica.attachments.kept.interface((WEB, "ethwe"))
        return () if record is None else record.addresses

    def facts(self) -> int:
        return len(self.replica.facts.of(ME, KeptRecord))

    def _send(self, event: CommandReceived | AttachRequested | DetachRequested) -> str:
        (answer,) = of(self.happens(event), Answer)
        return answer.reply.text if isinstance(answer.reply, Ok) else f"refused: {answer.reply.why}"


def test_manually_attached_addresses_are_saved_but_automatic_ones_are_not() -> None:
    host = Host()
    host.attach(is_by_hand=False)
    assert host.kept() == ""
    host.attach("10.9.9.1/24")
    host.attach("10.9.8.1/24", "fd00::1/64")
    host.attach("10.32.0.1/24")
    assert host.kept() == "- true 10.9.9.1/24 10.9.8.1/24 fd00::1/64", (
        "the last address was already attached automatically"
    )
    host.exit_container()
    assert host.kept() == "- true 10.9.9.1/24 10.9.8.1/24 fd00::1/64"


def test_explicitly_requested_mac_address_is_saved() -> None:
    host = Host()
    host.attach("10.9.9.1/24", mac="02:00:00:00:00:77")
    host.attach("10.9.8.1/24")
    host.exit_container()
    assert host.kept() == "02:00:00:00:00:77 true 10.9.9.1/24 10.9.8.1/24"


@pytest.mark.parametrize("is_running", [True, False])
def test_manually_removed_addresses_and_names_are_not_restored(is_running: bool) -> None:
    host = Host()
    host.attach("10.9.9.1/24", "10.9.8.1/24")
    host.run_command(NameAdd(WEB, "www", ("10.9.9.1",)))
    host.run_command(NameAdd(WEB, "shop", ("10.9.8.1",)))
    if not is_running:
        host.exit_container()
    assert host.detach("10.9.9.1/24") == "10.9.9.1/24"
    host.run_command(NameRemove(WEB, "shop", ()))
    if is_running:
        host.exit_container()
    assert host.kept() == "- true 10.9.8.1/24"
    host.attach("10.9.8.1/24")
    host.restore_names()
    assert host.run_command(NameLookup("shop")) == host.run_command(NameLookup("www")) == ""
    assert host.detach("10.9.9.1/24").startswith("refused: "), "the container does not have the address"
    host.detach("10.9.8.1/24")
    assert host.facts() == 0, "nothing is left to restore"


def test_manually_added_dns_records_are_restored_only_when_the_container_restarts() -> None:
    host = Host()
    host.attach("10.9.9.1/24", names=("web.weave.local.",))
    host.run_command(NameAdd(WEB, "www", ("10.9.9.1", "192.0.2.1"), 7, ("_http._tcp=80",), ("a text",)))
    before = host.replica.zone.describe()
    host.exit_container()
    assert host.run_command(NameLookup("www")) == host.run_command(NameLookup("web")) == ""
    host.attach("10.9.9.1/24")
    host.restore_names()
    assert host.replica.zone.describe() == before
    assert host.facts() == 1, "only the address remains saved"


def test_restored_dns_names_follow_a_new_address_in_the_same_subnet() -> None:
    host = Host()
    host.attach("10.32.0.7/24")
    host.run_command(NameAdd(WEB, "www", ("10.32.0.7",)))
    host.exit_container()
    host.fire_timer(f"ipam/gone/{WEB}")
    host.attach("10.32.0.7/24", container=OTHER)
    assert host.attach("10.32.0.7/24").startswith("refused: ")
    new_address = host.attach("net:10.32.0.0/24")
    host.restore_names()
    assert host.run_command(NameLookup("www")) == new_address.partition("/")[0]
    assert host.kept() == f"- true {new_address}", "the new address replaces the saved one"


def test_an_address_that_was_not_available_is_tried_again_at_the_next_start() -> None:
    host = Host()
    host.attach("10.9.9.1/24", "10.9.8.1/24")
    host.run_command(NameAdd(WEB, "www", ("10.9.9.1",)))
    host.exit_container()
    host.attach("10.9.8.1/24")
    host.restore_names()
    assert host.run_command(NameLookup("www")) == ""
    host.exit_container()
    assert host.kept() == "- true 10.9.9.1/24 10.9.8.1/24"
    host.attach("10.9.9.1/24")
    host.restore_names()
    assert host.run_command(NameLookup("www")) == "10.9.9.1"


def test_aborted_attach_does_not_change_the_saved_addresses() -> None:
    host = Host()
    host.attach("10.9.9.1/24")
    host.exit_container()
    host.is_disk_healthy = False
    for abort in (RequestCancelled(RequestId(99)), ContainerGone(WEB)):
        host.happens(AttachRequested(RequestId(99), WEB, "ethwe", "/run/x", ("10.9.7.1/24",), True, is_by_hand=True))
        assert host.saved_addresses() == ("10.9.9.1/24", "10.9.7.1/24")
        host.happens(abort)
        assert host.saved_addresses() == ("10.9.9.1/24",)


def test_container_removal_and_reset_delete_the_saved_settings() -> None:
    host = Host()
    for container in (WEB, OTHER):
        host.attach(f"10.9.9.{container.count('c') + 1}/24", container=container)
        host.run_command(NameAdd(container, "www", ("192.0.2.1",)))
    host.exit_container(is_removed=True)
    assert host.kept() == ""
    host.exit_container(OTHER)
    assert host.replica.describe(Instant(host.now_ms, host.wall_ms)).kept == (OTHER,)
    host.exit_container(OTHER, is_removed=True)
    assert host.facts() == 0
    host.attach("10.9.9.1/24")
    host.is_disk_healthy = False
    host.happens(AttachRequested(RequestId(98), WEB, "ethwe", "/run/x", ("10.9.7.1/24",), True, is_by_hand=True))
    host.happens(CommandReceived(RequestId(99), Leave()))
    assert host.facts() == 0, "a reset also discards the settings of a pending request"


def test_a_container_with_thousands_of_names_does_not_fill_the_journal() -> None:
    host = Host()
    for number in range(0, ENDED_MAX * 4, 64):
        host.run_command(NameAdd(WEB, f"n{number}", tuple(f"192.0.2.{last}" for last in range(64))))
    before = host.replica.store.fact_count()
    host.exit_container()
    assert host.facts() == ENDED_MAX
    assert host.replica.store.fact_count() < before


def test_settings_are_saved_only_for_docker_containers() -> None:
    host = Host()
    host.attach("10.9.9.1/24", container="c1")
    host.run_command(NameAdd("c1", "www", ("10.9.9.1",)))
    host.exit_container("c1")
    assert host.facts() == 0


def test_saved_settings_of_the_oldest_exited_containers_are_evicted() -> None:
    host = Host()
    host.attach("10.9.9.1/24")
    for number in range(ENDED_MAX):
        container = f"{number:064x}"
        host.run_command(NameAdd(container, f"n{number}", ("192.0.2.1",)))
        host.exit_container(container)
    host.exit_container()
    assert host.kept() == "- true 10.9.9.1/24"
    assert host.kept(f"{0:064x}") == ""
    assert host.kept(f"{1:064x}") == "- true"
    assert host.facts() == ENDED_MAX


def test_saved_address_outside_the_range_is_skipped_while_another_container_has_it() -> None:
    host = Host()
    host.attach("10.9.9.1/24", "10.9.8.1/24", "10.32.0.7/24")
    host.exit_container()
    host.fire_timer(f"ipam/gone/{WEB}")
    host.attach("10.9.9.1/24", "10.32.0.7/24", container=OTHER)
    assert host.kept() == "- true 10.9.8.1/24 10.32.0.7/24", "the last address is replaced with another from its subnet"
    host.exit_container(OTHER)
    assert host.kept() == "- true 10.9.9.1/24 10.9.8.1/24 10.32.0.7/24"


def test_saved_addresses_are_returned_only_for_a_new_network_namespace() -> None:
    host = Host()
    host.attach("10.9.9.1/24")
    assert host.run_command(LookupSavedSettings(WEB, "/run/1")) == ""
    assert host.run_command(LookupSavedSettings(WEB, "/run/2")) == "- true 10.9.9.1/24", (
        "a new namespace implies an unobserved restart"
    )


def test_name_of_a_docker_network_address_is_restored_only_with_that_address() -> None:
    host = Host()
    host.run_command(NameAdd(WEB, "www", ("10.32.0.9",)))
    for addresses, expected in (((), ""), (("10.32.0.8",), ""), (("172.17.0.2", "10.32.0.9"), "10.32.0.9")):
        host.exit_container()
        host.run_command(RestoreNames(WEB, addresses))
        assert host.run_command(NameLookup("www")) == expected
