"""Reads what a line of the policy report claims."""

from core.views.policy_report.changes import Change, Extent, Kind


def is_about(change: Change, source: str, target: str, port: str) -> bool:
    sources, targets = ({it.name: it for it in ends} for ends in (change.sources, change.targets))
    if change.kind is Kind.UNEXPOSED:
        return target in targets and port not in [it.text for it in targets[target].exposed]
    if change.kind is not Kind.PAIR or source not in sources or target not in targets:
        return False
    number, protocol = port.split("/")
    ranges = [it.text.split("/")[0].split("-") for it in change.difference.ports if it.text.endswith(f"/{protocol}")]
    is_listed = any(int(it[0]) <= int(number) <= int(it[-1]) for it in ranges)
    return is_listed if change.difference.extent is Extent.ON_PORTS else not is_listed
