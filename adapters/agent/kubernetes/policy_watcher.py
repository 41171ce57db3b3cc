"""Watches the network policies and namespaces of a Kubernetes cluster, so that the agent can enforce the policies.

Three kinds of object are watched: Namespace, NetworkPolicy and ClusterNetworkPolicy. They are reported to the agent's
state machine (`core/replica.py`) as `PoliciesListed` events. Nothing is reported until all three kinds have been
listed, because a partial set of policies could allow or deny the wrong traffic.

ClusterNetworkPolicy is a CRD, and may not be installed. In that case, the watcher assumes that there are no such
policies, and polls the API server until the CRD appears.
"""

import asyncio
import json
import random
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import Any

from adapters.agent.kubernetes.api_client import DENIED_STATUSES, MISSING, ApiClient, ApiError, Json, metadata_of
from adapters.agent.kubernetes.api_objects import string_fields
from adapters.agent.kubernetes.watcher import Watcher
from core.events import PoliciesListed
from core.facts.keys import policy_key
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.policy.parse_network_policy import (
    ACCEPTED_VERSIONS,
    API_VERSIONS,
    CLUSTER_POLICY,
    NAMESPACE,
    NETWORK_POLICY,
    policy_of,
)
from core.policy.strict_reader import PolicyError

GROUP, VERSION = API_VERSIONS[CLUSTER_POLICY].split("/")
VERSIONS = tuple(version.partition("/")[2] for version in ACCEPTED_VERSIONS[CLUSTER_POLICY])
RESOURCE = "clusternetworkpolicies"
PATHS = {
    NETWORK_POLICY: "/apis/networking.k8s.io/{version}/networkpolicies",
    CLUSTER_POLICY: f"/apis/{GROUP}/{{version}}/{RESOURCE}",
    NAMESPACE: "/api/{version}/namespaces",
}
MISSING_S = 4.0
"""The shortest interval between polls of a server that does not know ClusterNetworkPolicy."""
MISSING_PER_NODE_S = 1.0
"""The interval for each node of the cluster. A poll takes two requests, so all nodes send at most two per second."""
DOUBT_S = 300.0
"""How long policies are kept after their CRD disappears: a server that has just started may not serve CRDs yet."""
OTHER_VERSION_S = 60.0
"""The interval at which a server with only unknown versions is checked for the known one."""
VERSIONS_MAX = 16


@dataclass(frozen=True, slots=True)
class ClusterPolicyHints:
    """What the replica knows that decides when to poll for ClusterNetworkPolicy."""

    is_writer: bool = False
    """This node copies the policies into facts."""
    copies: tuple[str, ...] = ()
    """The keys of the ClusterNetworkPolicies that are stored in facts."""


class PolicyWatch:
    """The policies of one cluster."""

    def __init__(
        self,
        client: ApiClient,
        report: Callable[[PoliciesListed], None],
        on_error: Callable[[str, str], None],
        copy_of: Callable[[str], str] = lambda _key: "",
        *,
        node_count: Callable[[], int] = int,
        hints: Callable[[], ClusterPolicyHints] = ClusterPolicyHints,
    ) -> None:
        """`on_error` is called with a kind and the error of its request, and with an empty string on recovery.

        `copy_of` returns a policy's JSON from the facts; empty if there is no copy.
        """
        self._client = client
        self._report = report
        self._on_error = on_error
        self._copy_of = copy_of
        self._node_count = node_count
        self._hints = hints
        self._listed: dict[str, dict[str, str]] = {}
        """JSON of all objects by key, for each kind that was listed."""
        self._version = VERSION
        """The API version in which ClusterNetworkPolicy is requested."""
        self._is_missing = asyncio.Event()
        """Set when the server does not serve that version."""
        self._missing_since_s: float | None = None
        self._watcher = cache(self._new_watcher)

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm if the cluster serves an unknown version."""
        if self._version not in VERSIONS:
            known = " or ".join(VERSIONS)
            yield alarm(
                Problem.KUBERNETES_API,
                f"the cluster serves {CLUSTER_POLICY} as {self._version}, and this agent knows only {known}: policies "
                "that it cannot read stay as they were, or become stricter.",
                f"Upgrade weavenet, or serve {known} again",
            )

    async def run(self) -> None:
        """Watch all kinds until cancelled."""
        async with asyncio.TaskGroup() as group:
            for kind in (NETWORK_POLICY, NAMESPACE):
                group.create_task(self._watcher(kind, "v1").run())
            group.create_task(self._follow_extension())

    def _new_watcher(self, kind: str, version: str) -> Watcher:
        return Watcher(
            self._client,
            PATHS[kind].format(version=version),
            "",
            listed=partial(self._kind_listed, kind),
            changed=partial(self._changed, kind),
            on_error=partial(self._kind_failed, kind),
        )

    async def _follow_extension(self) -> None:
        """Watch ClusterNetworkPolicy in the version that the server serves, if any.

        If the server has only versions that this agent does not know, that raises an alarm, and the policies are parsed
        as if they had a known version.
        """
        while True:
            followed, copies = self._version, self._hints().copies
            await self._follow_version()
            try:
                served = await self._served_version()
            except ApiError as error:
                self._on_error(CLUSTER_POLICY, str(error))
            else:
                self._version = served or VERSION
                if not served:
                    self._kind_missing()
            if self._version in (followed, VERSION):
                await self._wait_for_next_poll(copies)

    async def _wait_for_next_poll(self, copies: tuple[str, ...]) -> None:
        """Wait for the poll interval, or until the copies in the facts have changed since the last poll.

        The total polling rate does not grow with the cluster. One node copies the policies into facts
        (`core/policy/registry.py`), and only that node polls every `MISSING_S`. The other nodes poll less often as the
        number of nodes grows.
        """
        waited_s, jitter = 0.0, random.uniform(1, 2)
        while True:
            await asyncio.sleep(MISSING_S)
            waited_s += MISSING_S
            hints = self._hints()
            # Without a list no policy is enforced yet, and with policies in it the kind is only missing briefly.
            is_urgent = self._listed.get(CLUSTER_POLICY) != {} or hints.is_writer or hints.copies != copies
            if is_urgent or waited_s >= jitter * MISSING_PER_NODE_S * self._node_count():
                return

    async def _follow_version(self) -> None:
        """Watch the current version until it is no longer served; an unknown version only for a limited time."""
        watcher = self._watcher(CLUSTER_POLICY, self._version)
        following, missing = asyncio.create_task(watcher.run()), asyncio.create_task(self._is_missing.wait())
        limit_s = None if self._version in VERSIONS else OTHER_VERSION_S
        try:
            done, _ = await asyncio.wait([following, missing], timeout=limit_s, return_when=asyncio.FIRST_COMPLETED)
        finally:
            following.cancel()
            missing.cancel()
        if following in done:
            # The task never returns, so this is a bug.
            following.result()
        self._is_missing.clear()
        # No watch covers the changes in between.
        watcher.relist()

    async def _served_version(self) -> str:
        """Return a version that has the kind, a known one if possible; empty for none. Raises: ApiError."""
        versions = await self._discovered(f"/apis/{GROUP}", "versions", "version")
        for version in sorted(filter(str.isalnum, versions), key=lambda name: name not in VERSIONS)[:VERSIONS_MAX]:
            # The group has other kinds, too, in other versions.
            if RESOURCE in await self._discovered(f"/apis/{GROUP}/{version}", "resources", "name"):
                return version
        return ""

    async def _discovered(self, path: str, entries: str, field: str) -> list[str]:
        try:
            return string_fields(await self._client.read(path), entries, field)
        except ApiError as error:
            if error.status in (MISSING, *DENIED_STATUSES):
                return []
            raise

    def _kind_missing(self) -> None:
        known, now_s = self._listed.get(CLUSTER_POLICY), time.monotonic()
        self._missing_since_s = self._missing_since_s or now_s
        if known is None or (known and now_s - self._missing_since_s > DOUBT_S):
            self._kind_listed(CLUSTER_POLICY, (), 0)

    def _text(self, kind: str, item: Json) -> str:
        """Return an object's JSON, or its last known revision if it has an unknown version and cannot be parsed.

        If there is no earlier revision, the JSON is returned as it is, and a stricter policy is enforced in its place.
        """
        key, text = key_of(kind, item), text_of(kind, item)
        if kind == CLUSTER_POLICY and self._version not in VERSIONS:
            try:
                policy_of(json.loads(text))
            except PolicyError:
                return self._listed.get(kind, {}).get(key) or self._copy_of(key) or text
        return text

    def _kind_listed(self, kind: str, items: Sequence[Json], _version: int) -> None:
        if kind == CLUSTER_POLICY:
            self._missing_since_s = None
        self._listed[kind] = {key_of(kind, item): self._text(kind, item) for item in items}
        if len(self._listed) == len(PATHS):
            documents = (text for texts in self._listed.values() for text in texts.values())
            self._report(PoliciesListed(tuple(documents), is_full_sync=True))

    def _changed(self, kind: str, change: str, item: Json, _version: int) -> None:
        key, text = key_of(kind, item), self._text(kind, item)
        texts = self._listed[kind]
        if change == "DELETED":
            texts.pop(key, None)
        elif texts.get(key) == text:
            # Most changes concern the status.
            return
        else:
            texts[key] = text
        if len(self._listed) == len(PATHS):
            self._report(PoliciesListed((), (key,)) if change == "DELETED" else PoliciesListed((text,)))

    def _kind_failed(self, kind: str, why: str) -> None:
        if why and kind == CLUSTER_POLICY and self._watcher(kind, self._version).status == MISSING:
            self._is_missing.set()
            # The server has responded, so it is reachable.
            self._on_error(kind, "")
        else:
            self._on_error(kind, why)


def key_of(kind: str, item: Json) -> str:
    """Return the key under which the replica knows an object."""
    about = metadata_of(item)
    name, namespace = str(about.get("name", "")), str(about.get("namespace", ""))
    return policy_key(name, "") if kind == NAMESPACE else policy_key(namespace, name)


def text_of(kind: str, item: Json) -> str:
    """Return the relevant fields of an object as JSON. List items have no `kind` field."""
    about: dict[str, Any] = {
        name: value for name, value in metadata_of(item).items() if name in ("name", "namespace", "labels")
    }
    kept: dict[str, Any] = {"kind": kind, "metadata": about}
    if kind != NAMESPACE:
        about.pop("labels", None)
        kept |= {"apiVersion": API_VERSIONS[kind], "spec": item.get("spec")}
    return json.dumps(kept, sort_keys=True)
