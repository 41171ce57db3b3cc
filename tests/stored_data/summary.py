"""Reduces what `weave` prints to the state that must survive an upgrade.

The same functions read the output of every release and that of today's code. They import nothing of the product.
"""

import json
import re
from pathlib import Path
from typing import Any

Json = Any  # JSON of any kind


def of_output(directory: Path) -> Json:
    """Summarise the output that `freeze.py` has saved for one host."""
    report = json.loads((directory / "report.json").read_text())
    summary = {
        "time": int((directory / "time").read_text()),
        "connected": connected(report),
        "dns": dns_records(report),
        **of_report(report),
    }
    if (file := directory / "invitations.txt").exists():
        summary["invitations"] = invitations(file.read_text())
    if (file := directory / "projects.json").exists():
        summary["projects"] = projects(json.loads(file.read_text()))
    if (file := directory / "claims.json").exists():
        summary["claims"] = claims(json.loads(file.read_text())["Claims"])
    return summary


def of_report(report: Json) -> Json:
    """Summarise the parts of `weave report` that do not depend on which hosts are reachable."""
    router, ipam, own = report["Router"], report["IPAM"], report["Weavenet"]
    return {
        "host": f"{router['Name']}({router['NickName']})",
        "encryption": router["Encryption"],
        "targets": router["Targets"],
        "range": ipam["Range"],
        "ring": [f"{entry['Token']} +{entry['Size']} {entry['Nickname']}" for entry in ipam["Entries"]],
        "addresses": sorted(
            f"{attachment['Container'][:21]} {attachment['MAC']} {' '.join(attachment['Addresses'])}"
            for attachment in own["Attachments"]
        ),
        "services": [
            f"{service['Kind']} {service['Name']} {service['Port']}/{service['Protocol']} "
            f"on {' '.join(service['Hosts'])} to {' '.join(service['Targets'])}, check {service['Check']}"
            for service in own["Services"]
        ],
        "policies": {policy["Name"]: json.dumps(policy["Document"], sort_keys=True) for policy in own["Policies"]},
    }


def connected(report: Json) -> list[str]:
    """Return the hosts to which the host of a `weave report` has a connection."""
    router = report["Router"]
    own = next(peer for peer in router["Peers"] if peer["Name"] == router["Name"])
    return sorted(peer["NickName"] for peer in own["Connections"])


def dns_records(report: Json) -> list[str]:
    """Return the name and address of each record in `weave report`, which omits those of unreachable hosts."""
    return sorted(
        f"{entry['Hostname'].removesuffix('.weave.local.')} {entry['Address']}" for entry in report["DNS"]["Entries"]
    )


def invitations(text: str) -> list[str]:
    """Return the ID, issuer and kind of each invitation in `weave invite --list`."""
    return [" ".join(row) for row in re.findall(r"(?m)^([0-9a-f]{12}) +(\S+) +(\S+)", text)]


def projects(services: Json) -> list[str]:
    """Return each container in `weave ls --projects --json`, with its service and host."""
    return sorted(
        f"{service['Project']}/{service['Service']} {container['Name']} on {container['Host']}"
        for service in services
        for container in service["Containers"]
    )


def claims(items: Json) -> list[str]:
    """Return the claims in force in `/projects/data`, each with its host and storage."""
    return sorted(
        " ".join((f"{item['Project']}/{item['Service']}", "on", item["Host"], *item["Storage"]))
        for item in items
        if item["InForce"] and item["HasData"]
    )
