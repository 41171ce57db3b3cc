"""Tests when a cluster generates a password, and that all its nodes start with the same one."""

import asyncio
import base64
import json
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.kubernetes import generated_password
from adapters.agent.kubernetes.api_client import ApiClient
from adapters.agent.kubernetes.generated_password import FILE, SecretWatch, with_generated_password
from adapters.agent.part import StartError
from adapters.shared.options.kubernetes import CLUSTER_FILE
from adapters.shared.options.settings import Settings, parse
from adapters.shared.password import SEPARATOR, keys_of, stretched
from core.health.diagnostic import ERROR
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer, fixed_response
from tests.unit.core.playbook import ME

EMPTY = {"metadata": {"resourceVersion": "1"}}


@pytest.fixture(autouse=True)
def _quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(generated_password, "protect_process", lambda: None)
    monkeypatch.setattr(generated_password, "SAME_SERVER_S", UNIT_TIMEOUT_S)
    monkeypatch.setattr(generated_password, "CHECK_S", 0.01)


def in_cluster(test: Callable[[FakeApiServer], Awaitable[None]]) -> None:
    async def run() -> None:
        async with FakeApiServer() as server:
            server.secret = dict(EMPTY)
            await test(server)

    asyncio.run(run())


async def start(
    server: FakeApiServer, data: Path, *args: str, key: bytes | None = None
) -> tuple[Settings, bytes | None]:
    entries = {"context": {"cluster": "c", "user": "c"}, "cluster": {"server": server.url}, "user": {"token": "t"}}
    kubeconfig = {"current-context": "c", **{f"{kind}s": [{"name": "c", kind: entries[kind]}] for kind in entries}}
    data.mkdir(exist_ok=True)
    (data / "kubeconfig").write_text(json.dumps(kubeconfig))
    settings = parse((f"--name={ME}", "--node=b", f"--kubeconfig={data / 'kubeconfig'}", *args), {})
    return await asyncio.to_thread(with_generated_password, replace(settings, data=data), key)


def stored(server: FakeApiServer) -> str:
    return base64.b64decode((server.secret or {}).get("data", {}).get("password", "")).decode()


def identity(server: FakeApiServer) -> dict[str, str]:
    metadata: dict[str, str] = next(
        item["metadata"] for item in server.lists["namespaces"]["items"] if item["metadata"]["name"] == "kube-system"
    )
    return metadata


def test_nodes_that_start_together_agree_and_keep_a_private_copy(tmp_path: Path) -> None:
    async def test(server: FakeApiServer) -> None:
        results = await asyncio.gather(*(start(server, tmp_path / name) for name in "abc"))
        assert len(stored(server)) == 64
        assert {key for _, key in results} == {stretched(stored(server))}
        assert {(it.config.has_password, it.config.is_password_generated) for it, _ in results} == {(True, True)}
        assert (tmp_path / "a" / FILE).stat().st_mode & 0o777 == 0o600

    in_cluster(test)


@pytest.mark.parametrize(
    "case", ["division", "Weave Net", "marks", "ran here", "KUBE_PEERS", "observer", "migration", "old manifest"]
)
def test_cluster_that_a_password_would_split_gets_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, case: str
) -> None:
    async def test(server: FakeApiServer) -> None:
        args = {
            "KUBE_PEERS": ["10.0.0.9"],
            "observer": ["--ipalloc-init=observer"],
            "marks": ["--ipalloc-init=consensus=3"],
        }
        server.lists["nodes"]["items"][0]["status"]["conditions"] = [{"reason": "WeaveIsUp"}]
        if case == "division":
            server.config_map = {"data": {"divided-among.10.32.0.0_12": ME}}
        elif case == "Weave Net":
            server.config_map = {"metadata": {"annotations": {"kube-peers.weave.works/peers": "{}"}}}
        elif case == "ran here":
            membership = {"cluster": identity(server)["uid"], "server": "", "former_peers": []}
            (tmp_path / CLUSTER_FILE).write_text(json.dumps(membership))
        elif case == "migration":
            monkeypatch.setenv("WEAVE_MIGRATION", "1")
        elif case == "old manifest":
            server.secret = None
        settings, key = await start(server, tmp_path, *args.get(case, ()))
        assert (key, settings.config.has_password, stored(server)) == (None, False, "")

    in_cluster(test)


@pytest.mark.parametrize(
    ("args", "has_password"),
    [
        ("10.0.0.7", True),
        ("10.0.0.7:6783 first [2001:db8::7]:6783", True),
        ("10.0.0.7 10.0.0.9", False),
        ("10.0.0.7:7000", False),
        ("--ipalloc-init=observer 10.0.0.7", False),
    ],
)
def test_cluster_whose_peers_are_its_own_nodes_gets_a_password(tmp_path: Path, args: str, has_password: bool) -> None:
    async def test(server: FakeApiServer) -> None:
        node = server.lists["nodes"]["items"][0]
        node["metadata"]["name"] = "first"
        addresses = {"InternalIP": "10.0.0.7", "ExternalIP": "2001:db8::7"}
        node["status"]["addresses"] = [{"type": kind, "address": address} for kind, address in addresses.items()]
        settings, _ = await start(server, tmp_path, *args.split())
        assert settings.config.has_password is has_password

    in_cluster(test)


def test_marks_of_an_uninstalled_weavenet_do_not_count(tmp_path: Path) -> None:
    async def test(server: FakeApiServer) -> None:
        server.lists["nodes"]["items"][0]["status"]["conditions"] = [{"reason": "WeaveIsUp"}]
        assert (await start(server, tmp_path))[1] is not None

    in_cluster(test)


def test_copy_refills_the_secret_of_its_own_cluster_only(tmp_path: Path) -> None:
    async def test(server: FakeApiServer) -> None:
        _, key = await start(server, tmp_path)
        for secret in (None, dict(EMPTY)):
            server.secret = secret
            assert (await start(server, tmp_path))[1] == key
        assert stretched(stored(server)) == key
        server.secret, identity(server)["uid"] = dict(EMPTY), "another-cluster"
        assert (await start(server, tmp_path))[1] not in (None, key)

    in_cluster(test)


def test_only_a_new_node_needs_the_api_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(server: FakeApiServer) -> None:
        _, key = await start(server, tmp_path / "old")
        for name in ("SAME_SERVER_S", "OTHER_SERVER_S"):
            monkeypatch.setattr(generated_password, name, 0.2)
        server.overrides += [fixed_response(b"{}", 500)] * 9
        assert (await start(server, tmp_path / "old"))[1] == key
        with pytest.raises(StartError, match="a new node needs the cluster's password"):
            await start(server, tmp_path / "new")

    in_cluster(test)


def test_operators_password_wins_and_its_none_stands_for_the_generated_one(tmp_path: Path) -> None:
    async def test(server: FakeApiServer) -> None:
        own, changing = stretched("own"), stretched(f"own{SEPARATOR}")
        for key in (own, changing):
            assert (await start(server, tmp_path, key=key))[1] == key
        assert stored(server) == ""
        _, generated = await start(server, tmp_path)
        settings, both = await start(server, tmp_path, key=changing)
        assert keys_of(both) == (own, generated)
        assert (settings.config.accepts_none, settings.config.is_old_password_generated) == (False, True)

    in_cluster(test)


def test_running_agent_refills_the_secret_and_notices_another_password(tmp_path: Path) -> None:
    async def test(server: FakeApiServer) -> None:
        settings, _ = await start(server, tmp_path)
        password, server.secret = stored(server), dict(EMPTY)
        watch = SecretWatch(ApiClient(server.access), settings)
        task = asyncio.create_task(watch.run())
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            while stored(server) != password:
                await asyncio.sleep(0.01)
            assert list(watch.problems()) == []
            server.secret = {**EMPTY, "data": {"password": base64.b64encode(b"other").decode()}}
            while not any(problem.verdict == ERROR for problem in watch.problems()):
                await asyncio.sleep(0.01)
        task.cancel()
        await watch.close()

    in_cluster(test)


def test_node_waits_for_another_server_instead_of_using_its_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(server: FakeApiServer) -> None:
        _, key = await start(server, tmp_path)
        membership = {"cluster": identity(server)["uid"], "server": "the previous one", "former_peers": []}
        (tmp_path / CLUSTER_FILE).write_text(json.dumps(membership))
        server.secret, identity(server)["uid"] = dict(EMPTY), "another-cluster"
        server.overrides.append(fixed_response(b"{}", 500))
        monkeypatch.setattr(generated_password, "SAME_SERVER_S", 0.2)
        assert (await start(server, tmp_path))[1] not in (None, key)

    in_cluster(test)
