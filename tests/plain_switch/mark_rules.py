"""The rules of other programs that use packet marks, for the host through which the outside connects.

On a plain Linux router, they change nothing that an application sees. Only weavenet's host gets them, because the
twin's own rules would disturb the marks.
"""

from tests.kernel import kube_proxy_rules
from tests.plain_switch.host_rules import IP
from tests.plain_switch.layout import OUTSIDE, UNDERLAY_INTERFACE, address_of
from tests.plain_switch.steps import MarkRules
from tests.plain_switch.twin_rules import IS_FOR_KEPT_EXPORT

OWN_MARK, TAILSCALE_MARK = 2, 0x40000
ALL_BITS = 0xFFFF_FFFF
WHOLE_MASK, ADVISED_MASK = ALL_BITS ^ kube_proxy_rules.MASQUERADE, 0xFFFF ^ kube_proxy_rules.MASQUERADE
"""kube-proxy's bit would break these rules on any host."""


def tables(rules: MarkRules | None) -> str:
    """Return input for `nft -f` that replaces the rules."""
    text = ""
    for version, ip in IP.items():
        text += f"add table {ip} marks\ndelete table {ip} marks\n"
        if rules is not None:
            text += f"table {ip} marks {{ {_chains(rules, version)} }}\n"
    return text


def _chains(rules: MarkRules, version: int) -> str:
    ip, client = IP[version], address_of(OUTSIDE, version)
    request = f'iifname "{UNDERLAY_INTERFACE}" {ip} saddr {client} ct direction original'
    reply = f'oifname "{UNDERLAY_INTERFACE}" {ip} daddr {client} ct mark != 0'
    match rules:
        case MarkRules.SAVE:
            return _second_uplink(request, reply, WHOLE_MASK, restore="ct mark != 0 meta mark set ct mark")
        case MarkRules.SAVE_MASKED:
            restore = f"ct mark {OWN_MARK} meta mark set meta mark & {ALL_BITS ^ ADVISED_MASK} | {OWN_MARK}"
            return _second_uplink(request, reply, ADVISED_MASK, restore=restore)
        case MarkRules.COMPARE:
            return _admission(request)
        case MarkRules.MASQUERADE:
            return _masquerading(request)


def _second_uplink(request: str, reply: str, mask: int, *, restore: str) -> str:
    """The drop stands for `ip rule fwmark`: a reply that misses it takes the other uplink, whose provider drops it."""
    return f"""
  chain prerouting {{ type filter hook prerouting priority mangle
    {restore}
    {request} meta mark 0 meta mark set {OWN_MARK}
  }}
  chain routing {{ type filter hook forward priority raw; {reply} meta mark & {mask} != {OWN_MARK} drop; }}
  chain postrouting {{ type filter hook postrouting priority mangle
    meta mark & {OWN_MARK} != 0 ct mark set meta mark & {mask}
  }}
"""


def _admission(request: str) -> str:
    drop_others = f"{request} meta mark & {WHOLE_MASK} != {OWN_MARK} drop"
    return f"""
  chain prerouting {{ type filter hook prerouting priority mangle; {request} meta mark set {OWN_MARK}; }}
  chain forward {{ type filter hook forward priority filter; {drop_others}; }}
  chain postrouting {{ type filter hook postrouting priority mangle; {drop_others}; }}
"""


def _masquerading(request: str) -> str:
    """Only those connections are marked that the host masquerades anyway."""
    return f"""
  chain forward {{ type filter hook forward priority filter
    {IS_FOR_KEPT_EXPORT} accept
    {request} meta mark set meta mark | {TAILSCALE_MARK}
  }}
  chain postrouting {{ type nat hook postrouting priority srcnat; meta mark & {TAILSCALE_MARK} != 0 masquerade; }}
"""
