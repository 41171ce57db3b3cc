"""Tests that every route that changes something refuses a bad request with a reason, and then changes nothing."""

import socket
from collections.abc import Iterator

import pytest

from adapters.agent.http.form import MULTIPART, URL_ENCODED
from adapters.shared.http_message import parse_response
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.unit.adapters.contract.contract_host import Backend, served_host

LONG = "x" * 300
WITH_BODY = {
    "POST /connect": ["/connect?replace=true peer=", "/connect replace=true&peer=127.0.0.3&peer=127.0.0.4:x"],
    "POST /forget": ["/forget?peer=127.0.0.2 peer=%ff"],
    "POST /attach": [
        "/attach",
        "/attach container=db&ifname=ethwe&netns=/run/netns/db&workload=db&namespace=shop&mac=x",
        "/attach container=db&ifname=ethwe&netns=/run/netns/db&address=net:default&address=10.32.0.1/24",
    ],
    "POST /detach": ["/detach?container=web&ifname=ethwe address=", "/detach container=&ifname=ethwe"],
    "POST /workload": ["/workload", "/workload container=web&namespace=shop&workload=web&label=x"],
    "POST /expose": ["/expose address=x", "/expose address=10.32.0.9/24&name=bad+name"],
    "POST /hide": ["/hide address=", "/hide address=net:", "/hide address=net:default&address=x"],
    "POST /container-gone": ["/container-gone", "/container-gone container=&removed=true"],
    "POST /attach-bridge": ["/attach-bridge bridge="],
    "POST /ipam/docker": ["/ipam/docker named=%ff"],
    "POST /kept/{id}": ["/kept/web address=%ff"],
    "PUT /name/{container}/{ip}": ["/name/web/x fqdn=a.weave.local"],
    "POST /name/{container}": ["/name/web fqdn=a&address=10.32.0.1&address=x", "/name/web fqdn=a&txt=b&ttl="],
    "POST /names/{container}": ["/names/web name=%ff"],
    "DELETE /name": ["/name fqdn=", "/name?fqdn=", "/name?fqdn=."],
    "DELETE /name/{container}": ["/name/web fqdn=", "/name/web?fqdn=", "/name/web?fqdn=+"],
    "DELETE /name/{container}/{ip}": ["/name/web/10.32.0.1 fqdn=", "/name/web/x", "/name/web/"],
    "POST /services/{name}": ["/services/shop", "/services/shop kind=export&port=81&host="],
    "POST /networks/{network}/services/{name}": [f"/networks/{LONG}/services/shop kind=export&port=81"],
    "POST /services/{name}/targets": ["/services/shop/targets", "/services/shop/targets target=db:80&target="],
    "POST /policies": ["/policies document={", "/policies document=[]"],
    "POST /policies/preview": ["/policies/preview document={", "/policies/preview document=[]"],
    "POST /policies/preview-removal": ["/policies/preview-removal?name=shop/deny-all name="],
    "POST /policies/remove": ["/policies/remove?name=shop/deny-all name=", "/policies/remove name=shop/"],
    "PUT /invitations/{id}": ["/invitations/x lifetime-ms=1", f"/invitations/{'a' * 32} lifetime-ms="],
    "POST /revocations": ["/revocations host="],
    "POST /revocations/acknowledgements": ["/revocations/acknowledgements host="],
    "POST /dns-relays/{key}": ["/dns-relays/web settings=[]"],
    "POST /docker/join": ["/docker/join endpoint="],
    "POST /projects/forget-disk": ["/projects/forget-disk path=", "/projects/forget-disk path=/mnt/unknown"],
    "POST /cni": ["/cni {"],
    "POST /netavark": ["/netavark {"],
}
"""Bad requests for each route that reads a body, as `TARGET BODY`. The first target also gets the malformed bodies."""
WITHOUT_BODY = {
    "DELETE /peer/{id}": ["/peer/nobody", "/peer/me?also=", "/peer/"],
    "POST /expose/{ip}/{plen}": ["/expose/10.32.0.9/99"],
    "POST /networks/{network}/expose": [f"/networks/{LONG}/expose"],
    "POST /networks/{network}/hide": ["/networks//hide"],
    "POST /ip/{id}": ["/ip/_", f"/ip/{LONG}"],
    "POST /ip/{id}/{ip}/{plen}": ["/ip/db/192.0.2.0/24"],
    "PUT /ip/{id}/{ip}/{plen}": ["/ip/db/10.32.0.1/24", "/ip/db/x/24"],
    "DELETE /ip/{id}": ["/ip/nobody", "/ip/"],
    "DELETE /ip/{id}/{ip}": ["/ip/script/x", "/ip/script/"],
    "DELETE /ipam/idle/{id}": ["/ipam/idle/"],
    "DELETE /services/{name}": ["/services/nothing", "/services/"],
    "DELETE /invitations/{id}": ["/invitations/abc", "/invitations/"],
    "DELETE /dns-relays/{key}": ["/dns-relays/"],
    "PUT /lock": ["/lock"],
}
WITHOUT_INPUT = ("POST /stop", "DELETE /peer", "DELETE /lock", "DELETE /migration")
BAD_REQUESTS = WITH_BODY | WITHOUT_BODY

PARTS = f"{MULTIPART}; boundary=b"
PART = b"--b\r\nContent-Disposition: form-data%s\r\n\r\n%s\r\n--b--\r\n"
MALFORMED = {
    "invalid UTF-8": (URL_ENCODED, b"name=\xff"),
    "invalid gzip": (f"{URL_ENCODED}\r\nContent-Encoding: gzip", b"name=not compressed"),
    "JSON": ("application/json", b'{"address": "10.32.0.9/24"}'),
    "no boundary": (MULTIPART, b"x"),
    "no parts": (PARTS, b"x"),
    "truncated part": (PARTS, (PART % (b'; name="a"', b"x"))[:-9]),
    "unnamed part": (PARTS, PART % (b"", b"x")),
    "invalid UTF-8 in a part": (PARTS, PART % (b'; name="a"', b"\xff")),
    "unknown charset": (PARTS, PART % (b'; name="a"\r\nContent-Type: text/plain; charset=x', b"x")),
    "file": (PARTS, PART % (b'; name="peer"; filename="peers"', b"x")),
}


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Backend]:
    with served_host(tmp_path_factory.mktemp("h")) as backend:
        yield backend


def send(agent: Backend, line: str, content_type: str, body: bytes) -> tuple[int, bytes]:
    headers = f"Host: weave\r\nConnection: close\r\nContent-Type: {content_type}\r\nContent-Length: {len(body)}"
    with socket.socket(socket.AF_UNIX) as client, client.makefile("rb") as response:
        client.settimeout(SLOW_TIMEOUT_S)
        client.connect(str(agent.host.directory / "control.sock"))
        client.sendall(f"{line} HTTP/1.1\r\n{headers}\r\n\r\n".encode("latin-1") + body)
        return parse_response(response.read(), "POST")


def assert_refused(agent: Backend, line: str, content_type: str, body: bytes) -> None:
    before = agent.host.state()
    status, reason = send(agent, line, content_type, body)
    assert 400 <= status < 500, (line, body, reason)
    assert reason.strip()
    assert agent.host.state() == before, (line, body)


def test_every_route_that_changes_something_is_listed(agent: Backend) -> None:
    routes = {f"{route.method} {route.path}" for part in agent.parts for route in part.routes()}
    assert {route for route in routes if not route.startswith("GET ")} == {*BAD_REQUESTS, *WITHOUT_INPUT}


@pytest.mark.parametrize("route", BAD_REQUESTS)
def test_a_bad_request_changes_nothing(agent: Backend, route: str) -> None:
    assert BAD_REQUESTS[route]
    for request in BAD_REQUESTS[route]:
        target, _, body = request.partition(" ")
        assert_refused(agent, f"{route.split()[0]} {target}", URL_ENCODED, body.encode())


@pytest.mark.parametrize("route", WITH_BODY)
def test_a_malformed_body_changes_nothing(agent: Backend, route: str) -> None:
    for content_type, body in MALFORMED.values():
        assert_refused(agent, f"{route.split()[0]} {WITH_BODY[route][0].split()[0]}", content_type, body)


@pytest.mark.parametrize("line", ["POST /ip/\xff", "POST /name/web?fqdn=a&txt=\xff", "POST /forget?peer=\xff"])
def test_invalid_utf_8_in_the_url_changes_nothing(agent: Backend, line: str) -> None:
    assert_refused(agent, line, URL_ENCODED, b"")


def test_a_valid_multipart_form_is_read(agent: Backend) -> None:
    assert send(agent, "PUT /name/web/10.32.0.1", PARTS, PART % (b'; name="fqdn"', b"part.weave.local"))[0] == 204
    assert send(agent, "GET /lookup/part", URL_ENCODED, b"") == (200, b"10.32.0.1")
