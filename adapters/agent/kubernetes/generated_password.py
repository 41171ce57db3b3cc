"""Gives a new cluster a password, unless the operator has set one.

The manifest has an empty Secret, which agents may read and update but not create. The first agent fills it: the API
server rejects an update of an object that has changed. Each node keeps a copy, with which it starts while the server is
down, and fills the Secret again if that was recreated.

These clusters generate nothing:

- One that has run without a password, because its rolling update would split it, and so would undoing that.
- One that is set up to join hosts other than its nodes, which would not have the password.

The password keeps strangers out. Data between private addresses stays unencrypted (`Config.is_password_generated`),
because encrypting it would cost every cluster ESP, or userspace where a cloud drops ESP.
"""

import asyncio
import base64
import json
import os
import secrets
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from adapters.agent.kubernetes import range_division
from adapters.agent.kubernetes.api_client import DENIED_STATUSES, MISSING, ApiClient, ApiError, Json, pause
from adapters.agent.kubernetes.api_credentials import ApiAccess, load_api_access
from adapters.agent.kubernetes.api_objects import has_run_weave, node_of
from adapters.agent.kubernetes.cluster_change import OTHER_SERVER_S, RETRY_S, SAME_SERVER_S, known_membership
from adapters.agent.kubernetes.node_agent import NODES, read_cluster_identity
from adapters.agent.kubernetes.range_division import CONFLICT, NAMESPACE, TRIES_MAX
from adapters.agent.migration.kubernetes.state import VARIABLE as MIGRATION_VARIABLE
from adapters.agent.part import AgentPart, StartError
from adapters.shared.atomic_file import atomic_write
from adapters.shared.options.kubernetes import KubernetesOptions
from adapters.shared.options.settings import Settings
from adapters.shared.password import KEY_SIZE, keys_of, protect_process, stretched
from adapters.shared.peer_address import parse_target
from core.config import Config
from core.health.diagnostic import INFO, ReportedProblem, alarm
from core.health.problems import Problem
from core.mesh.connections.passwords import with_passwords
from core.wording.password_steps import ENCRYPT_CLUSTER

SECRET, FIELD = "weavenet-generated", "password"
PATH = f"/api/v1/namespaces/{NAMESPACE}/secrets/{SECRET}"
FILE = "generated-password"
PASSWORD_SIZE = 32
"""In random bytes."""
CHECK_S = 60.0


class _Copy(NamedTuple):
    """The content of `FILE`."""

    cluster: str
    password: str


def with_generated_password(settings: Settings, key: bytes | None) -> tuple[Settings, bytes | None]:
    """Return the settings and the key of a pod's agent, given the operator's key. Raises: StartError.

    In a cluster with a generated password, the operator's `none` stands for that, so that the steps which encrypt a
    cluster are the same for all clusters.
    """
    options, keys = settings.of(KubernetesOptions), keys_of(key)
    if options is None or None not in keys:
        return settings, key
    protect_process()
    access = load_api_access(options, os.environ)
    password = asyncio.run(_password_at_start(access, settings, may_generate=key is None))
    if not password:
        return settings, key
    generated = stretched(password)[:KEY_SIZE]
    material = b"".join(one or generated for one in keys) + (key or b"")[len(keys) * KEY_SIZE :]
    config = with_passwords(settings.config, keys_of(material))
    config = replace(config, is_password_generated=keys[0] is None, is_old_password_generated=keys[0] is not None)
    return replace(settings, config=config), material


class SecretWatch(AgentPart):
    """Keeps the Secret filled, and raises an alarm if this agent has not started with what it contains."""

    job = "watching the generated password"

    def __init__(self, client: ApiClient, settings: Settings) -> None:
        self._client = client
        self._settings = settings
        self._differs = False

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield the alarm, and the notice of a cluster that generates nothing."""
        config = self._settings.config
        if self._differs:
            text = f"the Secret {SECRET} does not have the password that this agent uses, so other nodes may refuse it"
            yield alarm(Problem.KUBERNETES_API, text, "restart the DaemonSet", subject=SECRET)
        elif not config.has_password:
            who = "any host with a private address" if config.joins_others else "only its nodes and members"
            text = f"this cluster has no password, and admits {who}"
            yield ReportedProblem(INFO, "encryption", text, ENCRYPT_CLUSTER, code=Problem.PASSWORD_MISSING)

    async def run(self) -> None:
        """Compare the Secret with the copy until cancelled, unless the operator has set a password."""
        config = self._settings.config
        is_generated = config.is_password_generated or config.is_old_password_generated
        copy = _load(self._settings.data) if is_generated else None
        while copy is not None or not config.has_password:
            await pause(CHECK_S)
            try:
                is_own = copy is not None and copy.cluster == await read_cluster_identity(self._client)
                stored = await _stored_or(self._client, copy.password if copy and is_own else "")
            except ApiError:
                # `NodeAgent` reports an unreachable server.
                continue
            self._differs = stored not in ("", copy and copy.password) or (copy is not None and not is_own)

    async def close(self, *, is_final: bool = False) -> None:
        """Close the connection to the API server."""
        await self._client.close()


async def _password_at_start(access: ApiAccess, settings: Settings, *, may_generate: bool) -> str:
    """Return the cluster's generated password; empty if it has none. Raises: StartError."""
    copy, known = _load(settings.data), known_membership(settings.data)
    is_same_server = known is not None and known.is_same_server(access.fingerprint())
    client, why = ApiClient(access), "no response"
    try:
        async with asyncio.timeout(SAME_SERVER_S if is_same_server else OTHER_SERVER_S):
            while True:
                try:
                    return await _agree(client, settings, may_generate=may_generate)
                except ApiError as error:
                    why = str(error)
                await asyncio.sleep(RETRY_S)
    except TimeoutError:
        # If the server is another one, `prepare_node` lets only a node with pods start without it.
        if copy is not None or known is not None:
            return "" if copy is None else copy.password
        text = f"a new node needs the cluster's password from {access.url}, which is not available: {why}"
        raise StartError(f"{text}. Start the agent again when it is") from None
    finally:
        await client.close()


async def _agree(client: ApiClient, settings: Settings, *, may_generate: bool) -> str:
    """Return the password in the Secret, after filling that if necessary, and save it. Raises: ApiError, StartError."""
    cluster, saved = await read_cluster_identity(client), _load(settings.data)
    copy = saved.password if saved is not None and saved.cluster == cluster else ""
    # The Secret is read last, because an agent fills it before it leaves any other trace in the cluster.
    is_new = may_generate and not copy and await _is_new_cluster(client, settings, cluster)
    password = await _stored_or(client, secrets.token_hex(PASSWORD_SIZE) if is_new else copy) or copy
    file = settings.data / FILE
    try:
        if not password:
            file.unlink(missing_ok=True)
        elif saved != (wanted := _Copy(cluster, password)):
            settings.data.mkdir(parents=True, exist_ok=True, mode=0o700)
            atomic_write(file, json.dumps(wanted._asdict()).encode(), 0o600)
    except OSError as error:
        raise StartError(f"cannot save the cluster's password in {file}: {error.strerror or error}") from error
    return password


async def _is_new_cluster(client: ApiClient, settings: Settings, cluster: str) -> bool:
    """Return whether no agent has run in the cluster, and none is meant to join other hosts. Raises: ApiError."""
    config, known = settings.config, known_membership(settings.data)
    is_observer = config.seed.mode == "observer"
    if is_observer or os.environ.get(MIGRATION_VARIABLE) or (known is not None and known.cluster == cluster):
        return False
    if config.universe is not None and config.seed.mode == "consensus" and not config.seed.count:
        # This record is deleted with the manifest, whereas the marks of the nodes outlast an uninstall.
        if await range_division.is_in_use(client):
            return False
        if not config.targets:
            return True
    nodes, _ = await client.items(NODES)
    return not any(map(has_run_weave, nodes)) and _has_only_nodes_as_peers(config, nodes)


def _has_only_nodes_as_peers(config: Config, nodes: Iterable[Json]) -> bool:
    """Return whether `KUBE_PEERS` names no host outside the cluster. With Weave Net, it had to list the nodes."""
    parsed = (node.about for node in map(node_of, nodes) if node is not None)
    own = {(host, config.port) for node in parsed for host in (node.name, *node.addresses, *node.external)}
    return all(parse_target(target, config.port) in own for target in config.targets)


async def _stored_or(client: ApiClient, proposal: str) -> str:
    """Return the password in the Secret. If it has none, store a proposal that is not empty.

    The result is empty if the manifest is that of a release without the Secret. Raises: ApiError.
    """
    for _ in range(TRIES_MAX):
        try:
            secret = await client.read(PATH)
            if (stored := _password_in(secret)) or not proposal:
                return stored
            await client.write("PUT", PATH, {**secret, "data": {FIELD: base64.b64encode(proposal.encode()).decode()}})
        except ApiError as error:
            if error.status in (MISSING, *DENIED_STATUSES):
                return ""
            if error.status != CONFLICT:
                raise
        else:
            return proposal
    raise ApiError(f"Secret {NAMESPACE}/{SECRET} changes all the time")


def _password_in(secret: Json) -> str:
    """Raises: ApiError."""
    try:
        return base64.b64decode((secret.get("data") or {}).get(FIELD) or "", validate=True).decode()
    except (ValueError, TypeError, AttributeError) as error:
        raise ApiError(f"the key {FIELD} of Secret {NAMESPACE}/{SECRET} is not text") from error


def _load(data: Path) -> _Copy | None:
    """Read the copy; None if it is missing or damaged."""
    try:
        fields = json.loads((data / FILE).read_bytes())
        return _Copy(str(fields["cluster"]), str(fields["password"]))
    except OSError, ValueError, LookupError, TypeError:
        return None
