"""Tests the commands of a user who may not open the control socket."""

import json
import os
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from adapters.shared import read_only_port
from adapters.shared.agent_process import write_options
from core.events import NameAdd, SetWorkload
from tests.unit.adapters.command.served_network import Result, Weave, free_port, serving, troubled_host

UNPRIVILEGED = ("setpriv", "--bounding-set=-dac_override", "--inh-caps=-all") if os.geteuid() == 0 else ()
"""File modes then apply to root too. Another user may be unable to read the interpreter."""


@pytest.fixture(scope="module")
def weave(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Weave]:
    directory = tmp_path_factory.mktemp("host")
    with serving(troubled_host(), directory) as command:
        yield command


def without_socket(weave: Weave, command: str, *, at_terminal: bool = False, **env: str) -> Result:
    control, user = Path(weave.env["WEAVE_RUNTIME_DIR"], "control.sock"), Weave({**weave.env, **env})
    control.chmod(0)
    try:
        return (user.at_terminal if at_terminal else user.piped)(*command.split(), prefix=UNPRIVILEGED)
    finally:
        control.chmod(0o600)


@pytest.mark.parametrize("command", ["status", "status peers", "ps", "ls", "report", "service ls", "policy ls"])
def test_read_only_commands_print_the_same_as_for_root(weave: Weave, command: str) -> None:
    result = without_socket(weave, command)
    assert result.status == 0
    assert result == weave.piped(*command.split())


def test_status_has_its_verdict_at_a_terminal(weave: Weave) -> None:
    assert without_socket(weave, "status", at_terminal=True) == weave.at_terminal("status")


def test_ls_shows_no_more_of_containers_than_the_web_ui_does(weave: Weave) -> None:
    with build_opener(ProxyHandler({})).open(f"http://{weave.env['WEAVE_HTTP_ADDR']}/picture") as response:
        public = response.read().decode()
    containers = [item for host in json.loads(without_socket(weave, "ls --json").out) for item in host["Containers"]]
    assert {key for item in containers for key in item} == {
        *("ID", "IDs", "Name", "Addresses", "DNSNames", "State", "Project", "Service", "Networks")
    }
    values = [value for item in containers for value in item.values()]
    texts = [text for value in values for text in ([value] if isinstance(value, str) else value)]
    assert [text for text in texts if text not in public] == []
    assert without_socket(weave, "ls", at_terminal=True) == weave.at_terminal("ls")


def test_why_omits_only_labels_and_txt_records(tmp_path: Path) -> None:
    host = troubled_host()
    host.command(SetWorkload("web", "shop", "web", "web", ("key=secret",)))
    host.command(NameAdd("web", "web.weave.local", (), texts=("secret",)))
    with serving(host, tmp_path) as weave:
        full, public = weave.piped("why", "web").out, without_socket(weave, "why web").out
    assert (full.count("secret"), public.count("secret")) == (2, 0)
    assert public.splitlines()[:2] == full.splitlines()[:2]


@pytest.mark.parametrize("command", ["at -5m status", "forget host2", "policy rm x", "prime", "dns-args"])
def test_other_commands_still_require_root(weave: Weave, command: str) -> None:
    status, _, err = without_socket(weave, command)
    assert (status, err.partition(":")[0]) == (1, "weave must be run as 'root'")
    assert err.endswith("is for root only\n")


def test_address_is_taken_from_the_agents_options_where_they_are_readable(weave: Weave) -> None:
    runtime, port = Path(weave.env["WEAVE_RUNTIME_DIR"]), weave.env["WEAVE_HTTP_ADDR"].rpartition(":")[2]
    try:
        write_options(runtime, ["--http-addr", f"0.0.0.0:{port}"])
        assert without_socket(weave, "ps", WEAVE_HTTP_ADDR=f"127.0.0.1:{free_port()}").status == 0
        write_options(runtime, ["--http-addr="])
        assert without_socket(weave, "ps").err.endswith("is for root only\n")
    finally:
        write_options(runtime, [])


class OtherProgram(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"<html>")


def test_closed_port_or_another_program_is_not_taken_for_the_agent(weave: Weave) -> None:
    with HTTPServer(("127.0.0.1", 0), OtherProgram) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            for address in (f"127.0.0.1:{server.server_port}", f"127.0.0.1:{free_port()}"):
                status, out, err = without_socket(weave, "ls", WEAVE_HTTP_ADDR=address)
                assert (status, out) == (1, "")
                assert f"is for root only, and no agent responds on {address}; " in err
        finally:
            server.shutdown()
            thread.join()


def test_busy_agent_is_asked_again_and_not_reported_as_missing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    busy = (503, b"too many pending requests")
    responses = [busy, busy, busy, (200, b"0.12.0"), busy, (200, b"[]"), busy, busy]
    monkeypatch.setenv("WEAVE_HTTP_ADDR", f"127.0.0.1:{free_port()}")
    monkeypatch.setattr(read_only_port, "RETRY_DELAYS_S", (0,))
    monkeypatch.setattr(read_only_port, "exchange", lambda *_, **__: responses.pop(0))
    with pytest.raises(read_only_port.Unavailable, match="is busy; try again later"):
        read_only_port.get(str(tmp_path), "/hosts", None)
    assert [read_only_port.get(str(tmp_path), "/hosts", None) for _ in range(2)] == [(200, b"[]"), busy]
