"""Tests the argument parsing and the output of `weave service`."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path

import pytest

from adapters.command import services
from adapters.command.common import Container, UsageError
from adapters.command.services import service
from adapters.shared.command_line import Failure
from core.defaults import EXPORT_HOLDER
from core.dns.records import EXPORTED
from core.events import Command, CommandReceived, EndpointsChecked, NameAdd, ServiceBind, ServiceSet
from core.types import RequestId
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server
from tests.unit.core.playbook import ME, Playbook, config

CONTAINER_ID = "3f" * 32


@pytest.fixture
def run_service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], tuple[str, list[Command]]]:
    """Return a function that runs the command on a host with two services, and returns its output and requests."""
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    monkeypatch.delenv("WEAVE_HTTP_ADDR", raising=False)

    def container_of(name: str, *, must_exist: bool) -> Container:
        assert not must_exist
        return Container(CONTAINER_ID if name == "shop_web_1" else name)

    monkeypatch.setattr(services, "container_of", container_of)
    playbook = Playbook(config(datapath=True))
    playbook.start()
    for number, command in enumerate(
        (
            ServiceSet("web", "export", "80", ("all",), (f"{CONTAINER_ID}:8080",)),
            ServiceSet("time", "import", "123/udp", (), ("192.0.2.7:123",)),
            NameAdd("c1", "app.weave.local", ("10.32.0.7",)),
        )
    ):
        playbook.happens(CommandReceived(RequestId(number), command))
    playbook.happens(EndpointsChecked((), ()))

    def run(args: str) -> tuple[str, list[Command]]:
        output = ""

        async def scenario(_backend: FakeBackend, _get: Get) -> None:
            nonlocal output
            output = await asyncio.to_thread(service, args.split())

        events = with_server(tmp_path, (), scenario, playbook)
        return output, [event.command for event in events if isinstance(event, CommandReceived)]

    return run


RunService = Callable[[str], tuple[str, list[Command]]]


@pytest.mark.parametrize(
    ("args", "command"),
    [
        ("export web 80", ServiceSet("web", "export", "80", (), (), keeps_client_address=None)),
        ("export web 80 --masquerade", ServiceSet("web", "export", "80", (), (), keeps_client_address=False)),
        ("export web 80 --keep-client-address", ServiceSet("web", "export", "80", (), (), keeps_client_address=True)),
        (
            "export dns 53/udp --on h1 --on=h2 --to app:5353 --to shop_web_1 --to 10.32.0.7:53 --to [fd00::7]:53 "
            "--check x",
            ServiceSet(
                "dns",
                "export",
                "53/udp",
                ("h1", "h2"),
                ("app:5353", CONTAINER_ID, "10.32.0.7:53", "[fd00::7]:53"),
                "x",
                keeps_client_address=None,
            ),
        ),
        (
            "import db db.example.com:5432 192.0.2.7:5433 --port 5000 --on all",
            ServiceSet("db", "import", "5000", ("all",), ("db.example.com:5432", "192.0.2.7:5433")),
        ),
        (
            "route gate 10123 time --on all",
            ServiceSet("gate", "export", "10123/udp", ("all",), ("time:123",), keeps_client_address=None),
        ),
        ("bind web shop_web_1:81 nobody", ServiceBind("web", (f"{CONTAINER_ID}:81", "nobody"))),
        ("bind time shop_web_1:81", ServiceBind("time", ("shop_web_1:81",))),
    ],
)
def test_arguments_are_translated_into_service_commands(run_service: RunService, args: str, command: Command) -> None:
    assert run_service(args) == ("", [command])


def test_the_two_modes_exclude_each_other() -> None:
    with pytest.raises(UsageError, match="--masquerade cannot be combined with --keep-client-address"):
        service(["export", "web", "80", "--masquerade", "--keep-client-address"])


def test_rm_continues_with_the_other_services_after_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    requests = []

    def send_request(method: str, path: str) -> str:
        requests.append(f"{method} {path}")
        if path.endswith("gone"):
            raise Failure("there is no service 'gone'")
        return ""

    monkeypatch.setattr("adapters.command.common.request_or_fail", send_request)
    with pytest.raises(Failure, match="there is no service 'gone'\nthe command succeeded only for: web, db"):
        service(["rm", "web", "gone", "db"])
    assert requests == ["DELETE /services/web", "DELETE /services/gone", "DELETE /services/db"]


def test_ls_shows_services_with_hosts_targets_and_problems(run_service: RunService) -> None:
    output, commands = run_service("ls")
    assert commands == []
    web = "no healthy endpoint for 3f3f3f3f3f3f:8080: attach a container with that name or address on any host"
    assert output.splitlines() == [
        "NAME  KIND    PORT     HOSTS  TARGETS",
        "time  import  123/udp  me     192.0.2.7:123",
        "  ! no healthy endpoint for 192.0.2.7:123; run 'weave service ls' on a host that serves it to see why",
        "web   export  80/tcp   all    3f3f3f3f3f3f:8080",
        "  masquerades its clients",
        f"  ! {web}, and start its server",
    ]
    (listed,) = json.loads(run_service("ls web --json")[0])
    assert (listed["Name"], listed["Hosts"], listed["Targets"]) == ("web", [], [f"{CONTAINER_ID}:8080"])
    assert json.loads(run_service("ls time --json")[0])[0]["Hosts"] == [ME]


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ("ls nobody", "no such service: 'nobody'"),
        ("route gate 81 web", "web is an export"),
        ("bind nobody x", "no such service: 'nobody'"),
    ],
)
def test_unknown_service_or_wrong_service_kind_is_an_error(run_service: RunService, args: str, message: str) -> None:
    with pytest.raises(Failure, match=message):
        run_service(args)


@pytest.mark.parametrize(
    "args",
    ["", "x", "export web", "export web 80 --port 1", "import db", "bind web", "rm", "ls a b", "export a 1 --on"],
)
def test_invalid_arguments_are_a_usage_error(args: str) -> None:
    with pytest.raises(UsageError):
        service(args.split())


def test_both_definitions_of_the_export_holder_ident_match() -> None:
    assert EXPORT_HOLDER == EXPORTED == "weave:export"


def test_empty_argument_is_a_usage_error() -> None:
    for args in (["export", "", "80"], ["rm", ""], ["bind", "web", ""]):
        with pytest.raises(UsageError, match="an argument is empty"):
            service(args)


def test_named_network_keeps_the_name_of_a_local_container(
    run_service: Callable[[str], tuple[str, list[Command]]],
) -> None:
    _, commands = run_service("export shop 80 --to shop_web_1:80 --network shop.default")
    assert commands == [
        ServiceSet("shop", "export", "80", (), ("shop_web_1:80",), network="shop.default", keeps_client_address=None)
    ]
    _, commands = run_service("export shop 80 --to shop_web_1:80 --network weave")
    assert commands == [ServiceSet("shop", "export", "80", (), (f"{CONTAINER_ID}:80",), keeps_client_address=None)]


def test_empty_network_is_not_taken_for_weave() -> None:
    with pytest.raises(UsageError, match="the value of --network is empty"):
        service(["export", "shop", "80", "--network", ""])
