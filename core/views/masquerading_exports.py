"""Lists the exports that masquerade their clients although they could keep their addresses.

A server may need masquerading, so these are notices and no problems. `weave doctor` and `weave upgrade` print them.
"""

from collections.abc import Iterator

from core.context import Context
from core.health.diagnostic import INFO, ReportedProblem
from core.health.problems import Problem
from core.services.client_address_mode import CONSEQUENCE, ClientAddressModes
from core.services.command_text import command_of
from core.services.registry import ServiceRegistry
from core.wording.peer_names import PeerLabels


def masquerading_notices(context: Context) -> Iterator[ReportedProblem]:
    """Yield a notice for each such export. O(hosts) for each target."""
    labels = PeerLabels(context)
    for export in ClientAddressModes(ServiceRegistry(context)).could_keep():
        result = f"the export {export.name} masquerades its clients, so {CONSEQUENCE}"
        advice = (
            "if its server and your network policies accept outside addresses, keep those with: "
            f"{command_of(export, labels.of)}"
        )
        yield ReportedProblem(INFO, "services", result, advice, code=Problem.EXPORT_MASQUERADES, subject=export.name)
