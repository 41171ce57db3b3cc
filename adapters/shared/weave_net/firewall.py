"""Blocks the control port of Weave Net's router during a migration, and removes Weave Net's iptables rules.

Only the rules of the router and of its policy controller (weave-npc) are removed; users' own rules that mention `weave`
stay. The router writes its rules with the iptables of its image, so either backend (legacy or nft) may hold them. A
router that starts writes them again.

Source: Weave Net's `net/bridge.go`, `net/ipsec/ipsec.go`, `net/expose.go` and `common/chains`.
"""

import ipaddress
import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

from adapters.shared.weave_net.programs import run

CHAINS = (
    *("WEAVE", "WEAVE-EXPOSE", "WEAVE-CANARY"),
    *("WEAVE-IPSEC-IN", "WEAVE-IPSEC-IN-MARK", "WEAVE-IPSEC-OUT", "WEAVE-IPSEC-OUT-MARK"),
    *("WEAVE-NPC", "WEAVE-NPC-DEFAULT", "WEAVE-NPC-INGRESS", "WEAVE-NPC-EGRESS"),
    *("WEAVE-NPC-EGRESS-ACCEPT", "WEAVE-NPC-EGRESS-CUSTOM", "WEAVE-NPC-EGRESS-DEFAULT"),
)
LEGACY_TABLES = Path("/proc/self/net/ip_tables_names")
ROUTER_BLOCK = (sys.executable, "-P", "-m", "datapath.migration.router_block")
DRAIN_S = 0.2
"""For the router to handle the requests that had arrived before its connections were blocked."""


def block(port: int) -> None:
    """Drop the router's control traffic, so that it can grant no address range. Frames go on. Raises: Failure."""
    run(*ROUTER_BLOCK, "drop", f"tcp dport {port:d}", f"tcp sport {port:d}")


def block_dns(address: str) -> None:
    """Drop the queries to the router's DNS server at `IP:PORT`. Raises: Failure."""
    host, _, port = address.rpartition(":")
    to_host = f"ip daddr {ipaddress.IPv4Address(host)}" if host not in ("", "0.0.0.0") else ""
    run(*ROUTER_BLOCK, "drop", f"{to_host} meta l4proto {{ tcp, udp }} th dport {int(port)}")


def remove_rules(*, bridge: str, docker_bridge: str, port: int) -> None:
    """Remove Weave Net's rules, in one transaction per table. Raises: Failure."""
    for program, saved in saved_rules().items():
        tables: dict[str, str] = {}
        for _, table, *args in removals(saved, bridge=bridge, docker_bridge=docker_bridge, port=port):
            tables[table] = tables.get(table, "") + " ".join(f'"{arg}"' if " " in arg else arg for arg in args) + "\n"
        if tables:
            script = "".join(f"*{table}\n{lines}COMMIT\n" for table, lines in tables.items())
            run(f"{program}-restore", "--wait", "--noflush", stdin=script)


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
    # With weave-npc, these two follow the jump to its chain. Elsewhere they would be the user's.
    with_npc = (
        f"-A FORWARD -o {bridge} -m state --state NEW -j NFLOG --nflog-group 86",
        f"-A FORWARD -o {bridge} -j DROP",
    )
    last_resort = with_npc if "\n:WEAVE-NPC " in saved else ()
    table, chains = "", list[list[str]]()
    for line in saved.splitlines():
        args = line.split()
        if line.startswith("*"):
            table = line[1:]
        elif line.startswith(":") and args[0][1:] in CHAINS:
            chains.append([table, args[0][1:]])
        elif (ours.fullmatch(line) or line in last_resort) and args[1] not in CHAINS:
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
