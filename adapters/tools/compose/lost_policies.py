"""Finds the policies that stop applying when a project returns to Docker's own networks. It performs no I/O.

Policies select only containers that are on one of weavenet's networks, so the published ports that they closed open.
"""

from collections.abc import Collection, Iterator, Mapping

from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.risks import Risk
from adapters.tools.compose.situation import Situation
from core.containers.workload_labels import NAMESPACE


def lost_policies(
    project: Project, leaving: Collection[str], policies: Mapping[str, int] | None, situation: Situation
) -> Iterator[Risk]:
    """Yield a risk if policies may select the `leaving` services, given how many local containers each selects."""
    containers = [it for name in leaving for it in project.containers_of(name, situation.containers)]
    namespaces = {container.labels.get(NAMESPACE) or project.name for container in containers}
    if not all(project.containers_of(name, situation.containers) for name in leaving):
        namespaces.add(project.name)
    advice = "First publish only the ports that may be reached without them."
    if policies is None:
        if names := listed(name for name, it in project.services.items() if name in leaving and it.ports):
            text = f"without the agent, it is unknown whether policies close the published ports of {names}"
            yield Risk(text, [advice, "If this host was not reset, run this as root, or start the agent."])
        return

    def may_select(policy: str) -> bool:
        namespace, has_namespace, _ = policy.partition("/")
        # The count omits stopped containers, but is all that shows the scope of a cluster-wide policy.
        return namespace in namespaces if has_namespace else bool(leaving and policies[policy])

    if names := listed(filter(may_select, policies)):
        text = f"these policies would stop applying to {project.name}, so ports that they close would open: {names}"
        yield Risk(text, [advice])
