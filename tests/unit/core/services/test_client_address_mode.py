"""Tests how the command chooses between keeping the client's address and masquerading."""

import shlex
from dataclasses import replace

import pytest

from core.attach.exposure import HOST_NETNS
from core.events import AttachRequested, NameAdd, ServiceBind, ServiceRemove, ServiceSet
from core.facts.keys import service_key
from core.facts.types import ServiceRecord, put
from core.health.diagnostic import INFO, ReportedProblem
from core.kernel.plan import EXPOSED
from core.types import Instant
from core.views.masquerading_exports import masquerading_notices
from tests.unit.core.playbook import LOW, ME
from tests.unit.core.services.service_host import Host, delta_of, export

WEB, OWN = "10.32.0.7", "10.32.0.200"
STORED = ServiceRecord("site", 1, "export", "tcp", 80, (ME,), ("web:80",), (), "tcp", 0)


def plain(*targets: str, hosts: tuple[str, ...] = (), port: str = "80") -> ServiceSet:
    """Return an export without an option."""
    return replace(export("site", port, *targets, hosts=hosts), keeps_client_address=None)


def host_with_targets(*stored: ServiceRecord) -> Host:
    host = Host(*(delta_of(LOW, put(service_key(record.name), record)) for record in stored))
    host.attach("web", f"{WEB}/24")
    host.attach("both", "10.32.0.8/24", "fd00::8/64")
    host.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, (f"{OWN}/24",), False, ("gate",)))
    host.run_command(NameAdd("both", "half.weave.local", ("10.32.0.8",)))
    host.run_command(ServiceSet("nas", "import", "", (), ("192.0.2.7:80",)))
    return host


def keeps(host: Host) -> bool:
    return next(service.keeps_client_address for service in host.services() if service.name == "site")


def notices(host: Host) -> list[ReportedProblem]:
    return list(masquerading_notices(host.book.replica.snapshot(Instant(host.book.now_ms, 0)).context))


@pytest.mark.parametrize("target", ["web", WEB, "half", "10.32.0.8", "later", "10.32.0.99"])
def test_new_export_keeps_the_address_without_a_remark(target: str) -> None:
    host = host_with_targets()
    assert (host.run_command(plain(target)), keeps(host), notices(host)) == ("", True, [])


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (plain("nas"), "nas:80 is an import"),
        (plain("nas.weave.local"), "nas.weave.local:80 is an import"),
        (plain(OWN, "nas", port="[fd00::1]:80"), f"{OWN}:80 is a host"),
        (plain("gate"), "gate:80 is a host"),
    ],
)
def test_export_to_hosts_and_imports_masquerades_and_says_why(command: ServiceSet, reason: str) -> None:
    host = host_with_targets()
    assert f"site masquerades its clients, because {reason}" in host.run_command(command)
    assert (keeps(host), notices(host)) == (False, [])


@pytest.mark.parametrize(
    "before", [None, plain("web"), plain("gate"), plain("web", port="127.0.0.1:80")], ids=["new", "kept", "host", "lo"]
)
@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (plain("web", OWN), f"{OWN}:80 is a host"),
        (plain("later", "nas"), "nas:80 is an import"),
        (plain("web", "[fd00::8]"), "[fd00::8]:80 is IPv6"),
        (plain("both"), "both:80 also serves IPv6 clients"),
        (plain("both", port="[fd00::1]:80"), "it listens on an IPv6 address"),
    ],
)
def test_export_to_containers_masquerades_only_on_request(
    command: ServiceSet, reason: str, before: ServiceSet | None
) -> None:
    host = host_with_targets()
    if before is not None:
        host.run_command(before)
    services, response = host.services(), host.run_command(command)
    assert f"site cannot keep its clients' addresses: {reason}" in response
    assert ("--masquerade" in response, host.services()) == (True, services)
    host.run_command(replace(command, keeps_client_address=False))
    assert "site still masquerades its clients" in host.run_command(command)
    assert (keeps(host), notices(host)) == (False, [])


def test_option_to_keep_the_address_is_refused_for_a_host() -> None:
    response = host_with_targets().run_command(replace(plain("gate"), keeps_client_address=True))
    assert "site cannot keep its clients' addresses: gate:80 is a host" in response


def test_bind_does_not_pass_the_mode_of_an_export_to_hosts_on_to_containers() -> None:
    host = host_with_targets()
    host.run_command(plain("gate"))
    assert "nothing was changed" in host.run_command(ServiceBind("site", ("web",)))
    host.run_command(ServiceBind("site", ("nas",)))
    assert host.services()[-1].targets == ("nas:80",)
    host.run_command(plain("web"))
    assert keeps(host)


def test_export_that_replaces_an_import_of_its_name_is_no_route() -> None:
    host = host_with_targets()
    host.run_command(ServiceSet("site", "import", "81", (), ("192.0.2.7:80",)))
    host.run_command(plain())
    assert keeps(host)


def test_masquerading_on_request_needs_no_remark() -> None:
    host = host_with_targets()
    assert (host.run_command(export("site", "80", "web")), keeps(host)) == ("", False)


def test_repeating_the_command_of_a_stored_export_changes_nothing() -> None:
    host = host_with_targets(STORED)
    response = host.run_command(plain("web"))
    assert response.startswith("site still masquerades its clients")
    assert "replaced" not in response
    assert not keeps(host)
    host.run_command(plain(WEB, port="81"))
    assert not keeps(host), "the same command names another ID after its container was recreated"
    host.run_command(ServiceRemove("site"))
    host.run_command(plain("web"))
    assert keeps(host)


def test_mode_stays_when_the_target_turns_out_to_have_an_obstacle() -> None:
    host = host_with_targets()
    host.run_command(plain("later"))
    host.attach("later", "10.32.0.9/24", "fd00::9/64")
    assert (host.run_command(plain("later")), keeps(host)) == ("", True)


def test_stored_export_on_all_hosts_masquerades_until_it_names_its_hosts() -> None:
    host = host_with_targets(replace(STORED, hosts=()))
    for hosts, expected in ((("all",), False), ((), True), (("all",), True)):
        host.run_command(plain("web", hosts=hosts))
        assert keeps(host) == expected


@pytest.mark.parametrize("target", ["nas", OWN, "[fd00::8]"])
def test_bind_refuses_a_target_that_would_close_the_port(target: str) -> None:
    host = host_with_targets()
    host.run_command(plain("web"))
    assert f"--to {shlex.quote(f'{target}:80')} --on me --masquerade'" in host.run_command(
        ServiceBind("site", (target,))
    )
    assert host.services()[-1].targets == ("web:80",)
    host.run_command(ServiceBind("site", ("both",)))
    assert (host.services()[-1].targets, keeps(host)) == (("both:80",), True)


def test_stored_export_that_could_keep_the_address_is_listed_with_its_command() -> None:
    [notice] = notices(host_with_targets(STORED))
    assert (notice.verdict, notice.code, notice.subject) == (INFO, "export-masquerades", "site")
    assert notice.advice.endswith(": weave service export site 80/tcp --to web:80 --on me --keep-client-address")
