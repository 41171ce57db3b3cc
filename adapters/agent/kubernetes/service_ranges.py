"""Raises an alarm if the pod CIDR overlaps a service CIDR, as it does with the defaults of k3s and weavenet.

Kubernetes lists its service CIDRs since version 1.33. With earlier versions, the check uses the cluster IP of the API
server's own service, which is the first address of the service CIDR.
"""

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_network

from adapters.agent.kubernetes.api_client import DENIED_STATUSES, MISSING, ApiClient, ApiError, pause
from adapters.agent.kubernetes.api_objects import ranges_of
from adapters.agent.part import AgentPart
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem

PATH = "/apis/networking.k8s.io/v1/servicecidrs"
CHECK_S, RETRY_S = 300.0, 10.0
"""The minimum delay before the next request: after a response, and after a failure."""


class ServiceRanges(AgentPart):
    """Compares the service CIDRs with the pod CIDR."""

    def __init__(self, client: ApiClient, pods: Sequence[str], env: Mapping[str, str]) -> None:
        self._client = client
        self._pods = pods
        self._first = env.get("KUBERNETES_SERVICE_HOST", "")
        self._listed: list[str] = []

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield an alarm that names the first overlapping ranges."""
        for services in self._listed or [self._first]:
            for pods in self._pods:
                if _overlap(pods, services):
                    yield alarm(
                        Problem.SERVICE_RANGE_OVERLAP,
                        f"the range of pods, {pods}, overlaps that of services ({services}), so pods do not reach "
                        "services, and may get their addresses:",
                        "remove weavenet, set IPALLOC_RANGE to the cluster's range of pods, and install it again",
                    )
                    return

    async def run(self) -> None:
        """Poll the service CIDRs until cancelled."""
        while True:
            try:
                items, _ = await self._client.items(PATH)
            except ApiError as error:
                # Other alarms report an unreachable server.
                await pause(CHECK_S if error.status in (MISSING, *DENIED_STATUSES) else RETRY_S)
            else:
                self._listed = [cidr for item in items for cidr in ranges_of(item)]
                await pause(CHECK_S)

    async def close(self, *, is_final: bool = False) -> None:
        """Close the connections."""
        await self._client.close()


def _overlap(pods: str, services: str) -> bool:
    try:
        return ip_network(pods, strict=False).overlaps(ip_network(services, strict=False))
    except ValueError:
        # The server is addressed by a host name.
        return False
