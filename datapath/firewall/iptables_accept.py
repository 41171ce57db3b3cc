"""Accept rules in the iptables chain FORWARD, for hosts where other firewalls would drop packets that we let pass.

In netfilter, a packet must pass every chain of a hook. So iptables' chain FORWARD may still drop what our own chain
accepts, and that in either backend of iptables. Docker sets its policy to DROP, so unknown packets are not forwarded.
No table of our own can change that; only a rule in that chain can. Such a rule comes last in the chain, so it overrides
the policy and nothing else: what Docker, kube-proxy or DOCKER-USER drop by their own rules stays dropped. If the last
rule drops or rejects everything, ours comes just before it.

Each rule is added only where it is needed:

    marked(bridge)  Two rules that accept packets to and from our bridge if they have the mark that our table sets on an
                    exposed host (`datapath.firewall.nat`). The mark alone would not do, because Cilium and Calico use
                    its bit.
    TRANSLATED      Accepts marked packets whose destination was translated. It exists only while a service forwards to
                    an endpoint outside the network (`datapath.firewall.services`), since such packets never pass our
                    bridge.
    within(bridge)  Accepts packets that stay on our bridge. They pass this hook only where `bridge-nf-call-iptables` is
                    on, as Docker sets it. These are broadcast and multicast packets, because our programs redirect all
                    others past the bridge.

Each backend is read and changed by its own tools. No other program can do that (iptables-legacy), or none in a way that
iptables can still read (iptables-nft). Nftables chains of other owners, such as firewalld, do not accept rules of
others; `weave doctor` then says what to do.
"""

from __future__ import annotations

import ctypes
import errno
import os
import re
import shlex
import socket
import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from datapath.firewall.nftables import run_tool

MARK = 1 << 27
"""Bit of a packet's mark. Kubernetes uses bits 14 and 15, and Tailscale 16 to 23. Cilium and Calico may set any of
the upper 16. Packets that our eBPF programs send have bit 28."""
CHAIN = "FORWARD"
BRIDGE_FILTERS = {
    4: Path("/proc/sys/net/bridge/bridge-nf-call-iptables"),
    6: Path("/proc/sys/net/bridge/bridge-nf-call-ip6tables"),
}
"""These files exist only if the module br_netfilter is loaded."""
PROGRAMS = {4: ("iptables-nft", "iptables-legacy"), 6: ("ip6tables-nft", "ip6tables-legacy")}
LEGACY_TABLES = {4: Path("/proc/thread-self/net/ip_tables_names"), 6: Path("/proc/thread-self/net/ip6_tables_names")}
"""These files list the tables of the legacy backend. Reading a missing table with iptables would create it, and slow
down every packet."""
LOCK_WAIT_S = 5
"""How long to wait for the lock of iptables, which other programs hold while they change rules."""
REJECTS_ALL = re.compile(r"-A \w+ -j (DROP|REJECT)\b")
SOL_IP, SOL_IPV6, GET_INFO, GET_ENTRIES = 0, 41, 64, 65
"""`IPT_SO_GET_INFO` and `IPT_SO_GET_ENTRIES`, the same for IPv6: linux/netfilter_ipv4/ip_tables.h."""
INFO_SIZE, ENTRIES_AT, FORWARD_HOOK, TARGET_SIZE = 84, 40, 2, 32
TARGET_OFFSET_AT = {SOL_IP: 88, SOL_IPV6: 140}
"""Offset of `target_offset` in `struct ipt_entry` and `struct ip6t_entry`."""

_libc = ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True, slots=True)
class Rule:
    """A rule of ours, recognised by its comment."""

    condition: tuple[str, ...]
    comment: str

    @property
    def words(self) -> tuple[str, ...]:
        """The rule as arguments for `iptables -A FORWARD`."""
        return (*self.condition, "-m", "comment", "--comment", self.comment, "-j", "ACCEPT")

    @property
    def text(self) -> str:
        """The same arguments, quoted for a shell."""
        return shlex.join(self.words)


HAS_MARK = ("-m", "mark", "--mark", f"{MARK:#x}/{MARK:#x}")
TRANSLATED = Rule((*HAS_MARK, "-m", "conntrack", "--ctstate", "DNAT"), "weave: to external endpoints of services")
MARK_ALONE = Rule(HAS_MARK, "weave: passed by table inet weave-edge")
"""The rule of versions up to 0.6.0. It is only ever removed."""


def marked(bridge: str) -> tuple[Rule, Rule]:
    """Return the rules that accept what the table of an exposed host has marked."""
    return (
        Rule(("-o", bridge, *HAS_MARK), f"weave: marked, to {bridge}"),
        Rule(("-i", bridge, *HAS_MARK), f"weave: marked, from {bridge}"),
    )


def within(bridge: str) -> Rule:
    """Return the rule that lets frames pass between the ports of a bridge."""
    return Rule(("-i", bridge, "-o", bridge), f"weave: within {bridge}")


def filtered_versions() -> tuple[int, ...]:
    """Return the IP versions for which this host filters bridged packets. Raises: OSError."""
    return tuple(
        version
        for version, file in BRIDGE_FILTERS.items()
        if file.exists() and file.read_text(encoding="ascii").strip() != "0"
    )


def is_needed(versions: Iterable[int]) -> bool:
    """Say whether iptables would drop packets that only our own table accepts. Raises: OSError."""
    return any(would_drop(shown) for _, shown in chains(versions))


def is_missing(rule: Rule, shown: list[str]) -> bool:
    """Say whether a chain, as `iptables -S` prints it, needs a rule of ours and lacks it."""
    return _position(rule, shown) is not None


def is_present(rule: Rule, shown: list[str]) -> bool:
    """Return whether a chain, as `iptables -S` prints it, has a rule of ours."""
    return _count(rule, shown) > 0


def missing(rule: Rule, versions: Iterable[int]) -> tuple[str, ...]:
    """Return the tools whose chain FORWARD needs a rule of ours and lacks it. Raises: OSError."""
    return tuple(program for program, shown in chains(versions) if is_missing(rule, shown))


def ensure(versions: Iterable[int], *rules: Rule, obsolete: tuple[Rule, ...] = ()) -> None:
    """Add rules to each chain that needs them and lacks them, then remove the obsolete ones. Raises: OSError."""
    for program, shown in chains(versions):
        for rule in rules:
            if is_missing(rule, shown):
                # The rule may exist, but after the one that drops everything.
                _delete(program, shown, rule)
                position = _position(rule, _run(program, "-S", CHAIN).splitlines())
                if position is not None:
                    _run(program, *(("-I", CHAIN, str(position)) if position else ("-A", CHAIN)), *rule.words)
        _delete(program, shown, *obsolete)


def remove(*rules: Rule) -> bool:
    """Remove rules from all chains; return whether there were any. Raises: OSError."""
    return sum(_delete(program, shown, *rules) for program, shown in chains((4, 6))) > 0


def would_drop(shown: Iterable[str], chain: str = CHAIN) -> bool:
    """Say whether a chain, as `iptables -S` prints it, drops packets that match none of its other rules."""
    return any(line == f"-P {chain} DROP" or REJECTS_ALL.match(line) for line in shown)


def legacy_fingerprint() -> tuple[bytes, ...]:
    """Return a value that changes whenever somebody changes the `filter` tables of the legacy backend.

    The kernel sends no notification of such changes. This takes some microseconds and starts no process.
    """
    found = []
    for version, family, level in ((4, socket.AF_INET, SOL_IP), (6, socket.AF_INET6, SOL_IPV6)):
        if not _has_legacy(version):
            found.append(b"")
            continue
        try:
            with socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW) as source:
                found.append(_fingerprint(source, level))
        except OSError:
            found.append(b"?")
    return tuple(found)


def has_legacy() -> bool:
    """Say whether the legacy backend has a table `filter`."""
    return any(map(_has_legacy, LEGACY_TABLES))


def legacy_tables(version: int) -> list[str]:
    """Return the tables that the legacy backend has for an IP version."""
    try:
        return LEGACY_TABLES[version].read_text(encoding="ascii").split()
    except OSError:
        return []


def list_table(program: str, table: str) -> list[str]:
    """Return a table as `iptables -S` prints it. Raises: OSError as `_run` does."""
    return _run(program, "-S", "-t", table).splitlines()


def _fingerprint(source: socket.socket, level: int) -> bytes:
    """Return offsets, number and size of the rules in the table `filter`, and the policy of the chain FORWARD.

    Source: `struct ipt_getinfo`, `ipt_get_entries`, `xt_standard_target`, and their like in IPv6. Raises: OSError.
    """
    info = _get(source, level, GET_INFO, ctypes.create_string_buffer(b"filter", INFO_SIZE))
    end_of_forward = struct.unpack_from("=5I", info, 56)[FORWARD_HOOK]
    size = struct.unpack_from("=I", info, 80)[0]
    request = ctypes.create_string_buffer(ENTRIES_AT + size)
    struct.pack_into("=32sI", request, 0, b"filter", size)
    entries = _get(source, level, GET_ENTRIES, request)[ENTRIES_AT:]
    target = end_of_forward + struct.unpack_from("=H", entries, end_of_forward + TARGET_OFFSET_AT[level])[0]
    return info + entries[target + TARGET_SIZE : target + TARGET_SIZE + 4]


def _get(source: socket.socket, level: int, option: int, request: ctypes.Array[ctypes.c_char]) -> bytes:
    """Call getsockopt with a buffer that contains the request. Python's own getsockopt cannot pass one in."""
    size = ctypes.c_uint32(len(request))
    if _libc.getsockopt(source.fileno(), level, option, request, ctypes.byref(size)):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return request.raw


def chains(versions: Iterable[int], chain: str = CHAIN) -> Iterator[tuple[str, list[str]]]:
    """Yield each iptables tool that finds a chain, with the lines that it prints. Missing tools are skipped.

    Raises: OSError.
    """
    for version in versions:
        for program in PROGRAMS[version]:
            if program.endswith("-legacy") and not _has_legacy(version):
                continue
            try:
                shown = _run(program, "-S", chain).splitlines()
            except OSError as error:
                if error.errno in (errno.ENOPKG, errno.EOPNOTSUPP):
                    continue
                raise
            yield program, shown


def _position(rule: Rule, shown: list[str]) -> int | None:
    """Return the position at which to insert a rule of ours, from 1; 0 for the end, None when none is needed."""
    if not would_drop(shown):
        return None
    rules = [line for line in shown if line.startswith("-A ")]
    last = next((index for index, line in enumerate(rules) if REJECTS_ALL.match(line)), len(rules))
    if _count(rule, rules[:last]):
        return None
    return last + 1 if last < len(rules) else 0


def _count(rule: Rule, shown: list[str]) -> int:
    # iptables puts a backslash before quotes, which the name of a bridge may have.
    comment = '"' + re.sub(r"""(["'\\])""", r"\\\1", rule.comment) + '"'
    return sum(comment in line for line in shown)


def _delete(program: str, shown: list[str], *rules: Rule) -> int:
    """Delete all copies of rules from a chain; return their number. Raises: OSError."""
    copies = [rule for rule in rules for _ in range(_count(rule, shown))]
    for rule in copies:
        _run(program, "-D", CHAIN, *rule.words)
    return len(copies)


def _has_legacy(version: int) -> bool:
    return "filter" in legacy_tables(version)


def _run(program: str, *words: str) -> str:
    """Run a tool; return its output. Raises: OSError; ENOPKG when it is not installed, EOPNOTSUPP when it cannot read
    the existing rules."""
    done = run_tool(program, "-w", str(LOCK_WAIT_S), *words)
    if done.returncode == 0:
        return done.stdout
    number = errno.EAGAIN if done.returncode == 4 else errno.EOPNOTSUPP if words[0] == "-S" else errno.EIO
    raise OSError(number, f"{program} {' '.join(words)}: {' '.join(done.stderr.split())[:300]}")
