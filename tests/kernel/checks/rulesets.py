"""The table of real rulesets, with what they do to packets and what the doctor must answer.

The client is 192.0.2.2 or 2001:db8::2 on `eth0`. The export forwards port 8080 to port 80 of 10.32.0.2 or fd00:32::2.
Each ruleset also closes an unrelated port, in the chains to which the doctor's commands would add their rules.
"""

import re
from dataclasses import dataclass, replace
from pathlib import Path

from core.health.diagnostic import ERROR, INFO, OK, WARNING
from tests.kernel.checks.firewalled_host import UNRELATED_PORT
from tests.kernel.foreign_rules import DOCKER, KUBE
from tests.kernel.kube_proxy_rules import Service, by_nftables

MANUAL = (Path(__file__).parents[3] / "docs/how-to/firewalls.md").read_text()


@dataclass(frozen=True, slots=True)
class Row:
    """One ruleset."""

    outcomes: str
    """One word each for the control port, the sleeve, VXLAN and the export: `+` if packets pass, and `-` if not. The
    doctor must answer open or blocked accordingly, or "cannot tell" if `?` follows."""
    verdict: str
    """The worst level of the doctor's findings."""
    script: str
    has_remedy: bool = False
    """Whether the commands in the doctor's advice must open everything."""
    knows_peer: bool = True
    version: int = 4
    port: int = 6783
    dials: str = ""
    """`+` or `-` for the connection from the host to its peer, if that is checked."""


def iptables(*rules: str) -> str:
    return "".join(f"iptables {rule}\n" for rule in rules)


def nft(
    rules: str, *, hook: str = "input priority 0", policy: str = "drop", extra: str = "", table: str = "inet t"
) -> str:
    chain = f"type filter hook {hook}; policy {policy}; tcp dport {UNRELATED_PORT} drop; {rules}"
    return f"nft 'table {table} {{ {extra}\nchain c {{ {chain}\n}}; }}'\n"


def recipe(heading: str) -> str:
    """Return the first code block under a heading of the manual."""
    return re.findall(rf"^## {heading}\n.*?^```.*?\n(.*?)^```", MANUAL, re.MULTILINE | re.DOTALL)[0]


CLOSED = iptables("-P INPUT DROP", "-A INPUT -i lo -j ACCEPT", "-A INPUT -m state --state ESTABLISHED -j ACCEPT")
CLOSED_IPV6 = (CLOSED + iptables("-A INPUT -p icmpv6 -j ACCEPT")).replace("iptables", "ip6tables")
PORTS = iptables("-A INPUT -p tcp --dport 6783 -j ACCEPT", "-A INPUT -p udp --dport 6783:6784 -j ACCEPT")
WITH_DOCKER = iptables(
    *DOCKER,
    "-t raw -A PREROUTING -d 172.17.0.2 ! -i docker0 -j DROP",
    "-t nat -A PREROUTING -m addrtype --dst-type LOCAL -p tcp --dport 8080 -j DNAT --to 172.17.0.2",
)
WITH_KUBERNETES = WITH_DOCKER + iptables(
    *KUBE,
    "-A INPUT ! -s 127.0.0.0/8 -d 127.0.0.0/8 -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP",
    "-A INPUT -m mark --mark 0x8000/0x8000 -j DROP",
    "-I FORWARD -d 10.96.0.7 -p tcp --dport 80 -j REJECT",
    "-t nat -A PREROUTING ! -s 10.32.0.0/12 -j MARK --or-mark 0x4000",
)
FINAL_REJECT = iptables("-A INPUT -j REJECT", "-A FORWARD -j REJECT")
BASICS = "ct state vmap { established : accept, invalid : drop }; iif lo accept; icmpv6 type 0-255 accept;"
NFT_RECIPE = f"nft -f - <<'END'\n{recipe('nftables')}END\n"
FORWARD = "forward priority 0"
UFW = "ufw --force enable\n"
UFW_DOCKER = iptables(
    "-N DOCKER-USER",
    "-I FORWARD -j DOCKER-USER",
    *(f"-A DOCKER-USER -s {subnet} -j RETURN" for subnet in ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")),
    "-A DOCKER-USER -p udp --sport 53 --dport 1024:65535 -j RETURN",
    "-A DOCKER-USER -d 10.0.0.0/8,172.16.0.0/12,192.168.0.0/16 -p tcp --syn -j DROP",
)
ORACLE_CLOUD = iptables("-I INPUT -j REJECT", "-I INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT")
IN_ZONE = "firewall-cmd --permanent --zone={} --add-interface=eth0; firewall-cmd --reload"

IPTABLES = {
    "closed": Row("- - - +", ERROR, CLOSED, has_remedy=True, knows_peer=False),
    "closed IPv6": Row("- - - +", ERROR, CLOSED_IPV6, has_remedy=True, version=6),
    "closed for the other IP version": Row("+ + + +", OK, CLOSED_IPV6),
    "another mesh port": Row("- - - +", ERROR, CLOSED + PORTS, has_remedy=True, port=7000),
    "ports behind a final reject": Row("- - - +", ERROR, FINAL_REJECT + PORTS, has_remedy=True),
    "ports before a final reject": Row("+ + + +", WARNING, PORTS + FINAL_REJECT, has_remedy=True, dials="-"),
    "TCP only": Row(
        "+ - - +", WARNING, CLOSED + iptables("-A INPUT -p tcp -m multiport --dports 22,6000:7000 -j ACCEPT")
    ),
    "SYN only": Row("- + + +", ERROR, iptables("-A INPUT -p tcp ! --syn -j DROP")),
    "closed output": Row("- - - +", ERROR, iptables("-P OUTPUT DROP"), has_remedy=True, dials="-"),
    "no outbound connections": Row(
        "+ + + +", WARNING, iptables("-A OUTPUT -p tcp --syn -j REJECT"), has_remedy=True, dials="-"
    ),
    "jump and return": Row(
        "- + + +", ERROR, CLOSED + iptables("-N A", "-A INPUT -j A", "-A A -p tcp -j RETURN", "-A A -j ACCEPT")
    ),
    "goto": Row("+ - - +", WARNING, CLOSED + iptables("-N A", "-A INPUT -p udp -g A") + PORTS),
    "allowed source": Row(
        "+ + + +", OK, CLOSED + iptables("-A INPUT -m iprange --src-range 192.0.2.2-192.0.2.9 -j ACCEPT")
    ),
    "another source": Row("- - - +", ERROR, CLOSED + iptables("-A INPUT -s 192.0.2.9 -j ACCEPT")),
    "another source without peers": Row(
        "-? -? -? +", WARNING, CLOSED + iptables("-A INPUT -s 192.0.2.9 -j ACCEPT"), has_remedy=True, knows_peer=False
    ),
    "another interface": Row("- - - +", ERROR, CLOSED + iptables("-A INPUT ! -i eth+ -j ACCEPT")),
    "misleading comments": Row(
        "- - - +",
        ERROR,
        CLOSED
        + iptables("-A INPUT -m comment --comment '6783 \"\n-A INPUT -j ACCEPT\n'", "-A INPUT -m comment --comment -j"),
    ),
    "raw table": Row("+ + + -", ERROR, iptables("-t raw -A PREROUTING -p tcp --dport 8080 -j DROP")),
    "untracked export": Row("+ + + -?", INFO, iptables("-t raw -A PREROUTING -p tcp --dport 8080 -j NOTRACK")),
    "redirected": Row("-? + + +", WARNING, iptables("-t nat -A PREROUTING -p tcp -j REDIRECT --to-ports 9")),
    "unsupported match": Row("-? + + +", WARNING, iptables("-A INPUT -p tcp -m ttl --ttl-gt 1 -j DROP")),
    "rate limit": Row("+? + + +", INFO, iptables("-A INPUT -p tcp -m connlimit --connlimit-above 50 -j DROP")),
    "marked and dropped": Row(
        "-? + + +",
        INFO,
        iptables("-t mangle -A PREROUTING -p tcp -j MARK --set-mark 1", "-A INPUT -m mark --mark 1 -j DROP"),
    ),
    "Docker and Kubernetes": Row("+ + + +", OK, WITH_KUBERNETES, knows_peer=False),
    "banned client": Row("+ + + -?", INFO, WITH_DOCKER + iptables("-I DOCKER-USER -s 192.0.2.2 -j DROP")),
    "port before DNAT": Row("+ + + +", OK, iptables("-A FORWARD -p tcp --dport 8080 -j DROP")),
    "original port": Row(
        "+ + + -",
        ERROR,
        WITH_DOCKER + iptables("-I DOCKER-USER -m conntrack --ctorigdstport 8080 -j DROP"),
        has_remedy=True,
    ),
}
NFTABLES = {
    "closed": Row("- - - -", ERROR, nft(BASICS) + nft("", hook=FORWARD, table="ip filter"), has_remedy=True),
    "closed IPv6": Row(
        "- - - -",
        ERROR,
        nft(BASICS) + nft("ct state new drop", hook=FORWARD, policy="accept", table="ip6 u"),
        has_remedy=True,
        version=6,
    ),
    "recipe": Row("+ + + +", OK, NFT_RECIPE, dials="+"),
    "recipe without peers": Row("+? +? +? +", INFO, NFT_RECIPE, knows_peer=False),
    "recipe over IPv6": Row("- - - +", ERROR, NFT_RECIPE, version=6),
    "kube-proxy": Row("+ + + +", OK, f"nft '{by_nftables([Service(1, '10.32.0.7')])}'", knows_peer=False),
    "final reject": Row("+ - - +", WARNING, nft("tcp dport != 22 counter log accept; reject", policy="accept")),
    "final reject over IPv6": Row("- - - +", ERROR, nft(f"{BASICS} reject", policy="accept"), version=6),
    "reject for one protocol": Row(
        "- + + +", ERROR, nft("reject with tcp reset; reject with icmpv6 type no-route", policy="accept")
    ),
    "named set": Row(
        "+ + - +",
        WARNING,
        nft(
            "th dport @s accept",
            extra='set s { type inet_service; flags interval; elements = { 22, 6000-6783 comment "x" }; }',
        ),
    ),
    "concatenation": Row("+ - + +", WARNING, nft("meta l4proto . th dport { tcp . 6783, udp . 6784 } accept")),
    "verdict map": Row(
        "- - + +",
        ERROR,
        nft('iifname vmap { "eth0" : jump a, "lo" : accept }', extra="chain a { udp dport > 6783 accept; }"),
    ),
    "catch-all element": Row("-? + + +", WARNING, nft("tcp dport vmap { 22 : accept, * : drop }", policy="accept")),
    "set that packets fill": Row(
        "-? + + +",
        INFO,
        nft(
            "tcp dport 6783 add @s { ip saddr }; ip protocol tcp ip saddr @s drop",
            policy="accept",
            extra="set s { type ipv4_addr; flags dynamic; }",
        ),
    ),
    "hardening": Row(
        "+ + + +",
        OK,
        nft(
            "fib saddr . iif oif missing drop; ct state new tcp flags & (syn|ack) != syn drop",
            hook="prerouting priority 0",
            policy="accept",
        ),
    ),
    "negated state": Row("- - - +", ERROR, nft("ct state != { established, related } drop", policy="accept")),
    "second base chain": Row("- - - +", ERROR, nft("accept") + nft("", hook="input priority 5", table="ip u")),
    "dormant table": Row("+ + + +", OK, nft("", extra="flags dormant;")),
    "ingress hook": Row(
        "-? + + +",
        WARNING,
        nft("tcp dport 6783 drop", hook="ingress device eth0 priority 0", policy="accept", table="netdev t"),
    ),
    "before the kernel's DNAT": Row(
        "+ + + -", ERROR, nft("tcp dport 8080 drop", hook="prerouting priority -105", policy="accept")
    ),
    "no replies": Row("+ + + -", ERROR, nft("oifname weave accept", hook=FORWARD), has_remedy=True),
    "rule that iptables misprints": Row(
        "- - - +",
        ERROR,
        CLOSED.replace("iptables", "iptables-nft") + "nft 'add rule ip filter INPUT tcp dport { 22, 80 } accept'",
    ),
    "chain that iptables cannot list": Row(
        "+ + + -", ERROR, "iptables-nft -P FORWARD DROP; nft add rule ip filter FORWARD reject", has_remedy=True
    ),
}
FRONTENDS = {
    "ufw closed": Row("- - - +", ERROR, UFW, has_remedy=True, knows_peer=False),
    "ufw closed IPv6": Row("- - - +", ERROR, UFW, has_remedy=True, version=6),
    "ufw recipe and a denied export": Row("+ + + +", OK, UFW + recipe("ufw") + "ufw deny 8080"),
    "ufw banned client": Row("+ + + -?", INFO, UFW + recipe("ufw") + "ufw route deny from 192.0.2.2"),
    "ufw denies outgoing": Row("- - - +", ERROR, UFW + "ufw default deny outgoing", has_remedy=True, dials="-"),
    "ufw behind the rules of Oracle Cloud": Row("- - - +", ERROR, UFW + ORACLE_CLOUD, has_remedy=True),
    "ufw-docker": Row("+ + + -", WARNING, UFW + recipe("ufw") + UFW_DOCKER, has_remedy=True),
    "firewalld closed": Row("- - - +", ERROR, "", has_remedy=True, knows_peer=False),
    "firewalld another zone IPv6": Row("- - - +", ERROR, IN_ZONE.format("dmz"), has_remedy=True, version=6),
    "firewalld 2 with a zone for the interface": Row("- - - +", ERROR, IN_ZONE.format("dmz"), has_remedy=True),
    "firewalld recipe": Row("+ + + +", OK, recipe("firewalld"), knows_peer=False),
}


def with_iptables(row: Row, backend: str) -> Row:
    program = "iptables" if row.version == 4 else "ip6tables"
    drops = (f"{program} -I {chain} -p tcp --dport {UNRELATED_PORT} -j DROP\n" for chain in ("INPUT", "FORWARD"))
    return replace(row, script="".join((row.script, *drops)).replace("tables ", f"tables-{backend} -w "))


def with_nftables(row: Row) -> Row:
    """Close the port in a table of its own only where that cannot hide what a command opens."""
    drops = []
    for hook, chain in (("input", "INPUT"), ("forward", "FORWARD")):
        has_chain = f"hook {hook}" in row.script or f"-P {chain} DROP" in row.script
        if row.verdict in (OK, INFO) or not has_chain:
            drops.append(nft("", hook=f"{hook} priority 10", policy="accept", table=f"inet unrelated_{hook}"))
    return replace(row, script="\n".join((row.script, *drops)))


ROWS = {
    **{
        f"iptables-{backend} {name}": with_iptables(row, backend)
        for backend in ("nft", "legacy")
        for name, row in IPTABLES.items()
    },
    **{f"nftables {name}": with_nftables(row) for name, row in NFTABLES.items()},
    **FRONTENDS,
}
QUICK = ("iptables-legacy closed", "iptables-nft Docker and Kubernetes", "nftables closed", "nftables recipe")
"""The rows for `make test`."""
