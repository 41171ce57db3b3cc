"""Reads the rules of other programs from nftables and both backends of iptables, which ufw and firewalld also use."""

import errno
import re

from datapath.checks.host_firewall import iptables_parser, nftables_parser
from datapath.checks.host_firewall.decision import FAMILY_VERSIONS
from datapath.checks.host_firewall.iptables_parser import Listing
from datapath.checks.host_firewall.rules import Ruleset, Table
from datapath.firewall import (
    agent_ports,
    dns_redirect,
    egress_policy,
    forwarding,
    iptables_accept,
    nat,
    nftables,
    overlay_firewall,
    published_ports,
    services,
)
from datapath.migration import gateway_uplink

FAMILIES = ("ip", "ip6", "inet", "netdev")
OWN_TABLES = (
    *(agent_ports.TABLE, dns_redirect.TABLE, egress_policy.TABLE, gateway_uplink.TABLE),
    *(forwarding.TABLE, nat.TABLE, overlay_firewall.TABLE, published_ports.TABLE, services.TABLE),
)
DORMANT = re.compile(r"^\tflags .*\bdormant\b", re.MULTILINE)


def read_ruleset() -> Ruleset:
    """Return the rules in this thread's network namespace. Failures are part of the result."""
    tables: list[Table] = []
    unreadable: list[str] = []
    for family, version in FAMILY_VERSIONS.items():
        _, program = iptables_accept.PROGRAMS[version]
        for name in iptables_accept.legacy_tables(version):
            try:
                listing = _listing(program, name)
                tables.append(iptables_parser.parse_table(listing, family=family, name=name, program=program))
            except OSError as error:
                unreadable.append(f"cannot read {program} table {name}: {error.strerror}")
    try:
        hooked = [(chain["family"], chain["table"]) for chain in nftables.list_chains() if "hook" in chain]
    except OSError as error:
        return Ruleset(tuple(tables), (*unreadable, f"cannot read the nftables rules: {error.strerror}"))
    for family, name in dict.fromkeys(hooked):
        try:
            if family in FAMILIES and name not in OWN_TABLES and not _is_dormant(family, name):
                tables.append(_nftables_table(family, name))
        except nftables.ToolCrashError:
            unreadable.append(f"only a newer nft can read nftables table {family} {name}")
        except OSError as error:
            unreadable.append(f"cannot read nftables table {family} {name}: {error.strerror}")
    return Ruleset(tuple(tables), tuple(unreadable))


def _is_dormant(family: str, name: str) -> bool:
    """Return whether a table is disabled. Not every nft prints that correctly in JSON. Raises: OSError."""
    return DORMANT.search(nftables.run("--terse", "list", "table", family, name)) is not None


def _nftables_table(family: str, name: str) -> Table:
    """Read a table of nftables or iptables-nft. Raises: OSError."""
    items = nftables.items_of(nftables.run("-j", "list", "table", family, name))
    program, listing = "nft", Listing()
    if family in FAMILY_VERSIONS and name in iptables_parser.PRIORITIES:
        program, _ = iptables_accept.PROGRAMS[FAMILY_VERSIONS[family]]
        try:
            listing = _listing(program, name)
        except OSError:
            # Native rules need no listing, and the others then count as unsupported.
            program = "nft"
    try:
        if any(item["chain"]["name"] not in listing.lines for item in items if "chain" in item):
            program = "nft"
        return nftables_parser.parse_table(items, listing, family=family, name=name, program=program)
    except (LookupError, TypeError, ValueError) as error:
        raise OSError(errno.EPROTO, f"the output of nft has an unexpected format: {error!r}") from error


def _listing(program: str, table: str) -> Listing:
    """Return an existing table as an iptables program prints it. Raises: OSError."""
    result = nftables.run_tool(f"{program}-save", "-t", table)
    tables = iptables_parser.split_tables(result.stdout)
    if result.returncode or table not in tables:
        raise OSError(errno.EIO, " ".join(result.stderr.split())[: nftables.MESSAGE_MAX] or "it was not listed")
    return tables[table]
