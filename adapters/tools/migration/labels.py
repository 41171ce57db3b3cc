"""Passes the labels of adopted containers to the agent, so that network policies select them.

The agent adopts interfaces from the kernel, which has no labels. It reads them from Docker only for the containers of
its proxy and its plugin, and not for those of Weave Net's `weave attach`. This belongs to the migration, and must not
happen later on its own: Compose's labels would take a container out of the namespace `default` and its policies.
"""

from adapters.command.common import request_or_fail
from adapters.shared.command_line import Failure
from adapters.shared.docker.workload import workload_form
from adapters.tools.migration import interfaces
from adapters.tools.migration.host import inspect


def carry_over(bridge: str) -> list[str]:
    """Send the labels of all containers on the bridge; return a line for each refusal. Raises: Failure, DockerError."""
    failures = []
    for container in dict.fromkeys(item.container for item in interfaces.find_all(bridge)[0] if not item.endpoint):
        inspected = inspect(container)
        if inspected is None or not inspected.state.is_running:
            continue
        try:
            request_or_fail("POST", "/workload", [("container", container), *workload_form(inspected)])
        except Failure as failure:
            failures.append(f"the labels of {inspected.name}, so policies do not select it: {failure}")
    return failures
