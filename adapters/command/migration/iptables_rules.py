"""Finds and removes exactly the iptables rules of Weave Net. Users' own rules that mention `weave` stay.

The router writes them with the iptables of its image, so either backend may hold them. A router that starts writes
them again. Source: Weave Net's `net/bridge.go`, `net/ipsec/ipsec.go` and `net/expose.go`.
"""

from __future__ import annotations

import re
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

from adapters.command.migration.host import run

CHAINS = (
    *("WEAVE", "WEAVE-EXPOSE", "WEAVE-CANARY"),
    *("WEAVE-IPSEC-IN", "WEAVE-IPSEC-IN-MARK", "WEAVE-IPSEC-OUT", "WEAVE-IPSEC-OUT-MARK"),
)
LEGACY_TABLES = Path("/proc/self/net/ip_tables_names")


def removals(saved: str, *, bridge: str, docker_bridge: str, port: int) -> Iterator[list[str]]:
    """Yield the arguments of the iptables commands that remove Weave Net's rules; `saved` is from `iptables-save`."""
    weave, docker = re.escape(bridge), re.escape(docker_bridge)
    mesh_ports = f"tcp -m tcp --dport {port}|udp -m udp --dport ({port}|{port + 1})"
    ours = re.compile(
        "|".join(
            (
                rf"-A INPUT -d \S+ -i {docker} -p ({mesh_ports}) -j DROP",
                rf"-A INPUT -i {docker} -p (udp -m udp|tcp -m tcp) --dport 53 -j ACCEPT",
                r'-A INPUT .* --comment "Block non-local access to Weave Net control port" -j DROP',
                rf"-A FORWARD -i {docker} -o {weave} -j DROP",
                rf"-A FORWARD -i {weave} (! )?-o {weave} -j ACCEPT",
                rf"-A FORWARD -o {weave} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
                r"-A OUTPUT ! -p esp -m policy --dir out --pol none -m mark --mark 0x20000/0x20000 -j DROP",
                rf"-A \S+ (.* )?-j ({'|'.join(CHAINS)})",
            )
        )
    )
    table, chains = "", list[list[str]]()
    for line in saved.splitlines():
        words = line.split()
        if line.startswith("*"):
            table = line[1:]
        elif line.startswith(":") and words[0][1:] in CHAINS:
            chains.append([table, words[0][1:]])
        elif ours.fullmatch(line) and words[1] not in CHAINS:
            yield ["-t", table, "-D", *shlex.split(line)[1:]]
    yield from (["-t", table, verb, chain] for verb in ("-F", "-X") for table, chain in chains)


def saved_rules() -> dict[str, str]:
    """Return the output of `iptables-save` by the program of each backend that has tables. Raises: Failure."""
    has_legacy = LEGACY_TABLES.exists() and bool(LEGACY_TABLES.read_text())
    programs = [name for name in ("iptables-nft", "iptables-legacy") if shutil.which(name)] or ["iptables"]
    usable = (name for name in programs if shutil.which(name) and (has_legacy or name != "iptables-legacy"))
    return {name: run(f"{name}-save") for name in usable}


def is_masqueraded(network: str) -> bool:
    """Return whether Weave Net masquerades an exposed subnet; True if its rules cannot be read. Raises: Failure."""
    saved = "\n".join(saved_rules().values())
    return ":WEAVE " not in saved or f"-A WEAVE -s {network} ! -d {network} -j MASQUERADE" in saved
