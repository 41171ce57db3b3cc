"""What the test does to weavenet's hosts and containers to make them comparable, although no operator would."""

from tests.plain_switch.layout import LAN_BRIDGE
from tests.plain_switch.namespace import Namespace
from tests.plain_switch.stage import Stage
from tests.plain_switch.traffic.frames import announce


def receive_broadcasts_once(host: Namespace) -> None:
    """Linux accepts a broadcast on each of a host's bridges. The twin's second bridge is not on the host."""
    rule = f'iifname "{LAN_BRIDGE}" meta pkttype broadcast drop'
    host.nft(f"table ip lan {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}")


def track_tcp_liberally(host: Namespace) -> None:
    """A strict conntrack finds the segments of a returning guest `invalid`, on any bridge, because it has missed some.

    This is only for the hosts that are not exposed. On the others, the agent must set the parameter itself.
    """
    host.sysctl({"netfilter/nf_conntrack_tcp_be_liberal": 1})


def announce_ahead_of_the_agent(stage: Stage, container: str) -> None:
    """The agent announces a new interface on a timer, for which stories do not wait, and the twin has no agent.

    Stories therefore cannot notice that the agent's announcements are missing.
    """
    announce(stage, container, container)
