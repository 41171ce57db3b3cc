"""Decides with which addresses a host talks unencrypted. Without a password, only the address keeps strangers out.

    This host                      Accepts an unencrypted connection, in either direction, with
    any                            its own address, and `--trusted-subnets`
    is no Kubernetes node          private addresses (`core.private_addresses`)
    is a node                      the nodes of its cluster at any address, and other members at private addresses
    is a node that joins others    private addresses too; it has `KUBE_PEERS` or is an observer
    has a password besides `none`  the last known addresses of members too, so that a password change cuts no link

A node also accepts a private address that it has dialled itself. Its journal has the addresses of the other nodes, so
it does not need the API server after a restart.

Data flows only between hosts that have a session, so this rule covers the data ports too.
"""

from collections.abc import Iterable, Iterator, Mapping

from core.context import Context
from core.events import NodesListed
from core.facts.keys import last_addresses_key, link_key, node_key
from core.facts.types import LastAddresses, LinkRecord, NodeRecord
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.mesh.connections.member_addresses import MemberAddresses
from core.mesh.connections.peer_locations import parse_address
from core.mesh.connections.remembered_addresses import read_last_addresses
from core.mesh.connections.session import Session
from core.mesh.transports.allowed_transports import is_trusted_host
from core.private_addresses import is_private
from core.types import PeerName
from core.wording.lists import abridged_set
from core.wording.password_steps import ENCRYPT_CLUSTER, ENCRYPT_NETWORK
from core.wording.peer_names import PeerLabels


class PlaintextRule:
    """The rule, for one host."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._members = MemberAddresses(context)
        self._node_addresses: Mapping[str, None] | None = None
        """None until the API server has listed the nodes."""

    def nodes_listed(self, event: NodesListed) -> None:
        """Accept the addresses of these nodes."""
        self._node_addresses = {host: None for node in event.nodes for host in (*node.addresses, *node.external)}

    def refusal(self, session: Session) -> str:
        """Return the reason to refuse a connection, which both ends show; empty if it is accepted."""
        host = session.remote.host
        # A connection without a shared secret has failed its handshake, and ends with the next event.
        if session.is_encrypted or not session.session or host == session.local:
            return ""
        if self.accepts(host, is_dialled=session.outbound):
            return ""
        if self._context.config.is_node:
            return f"a password is required, because {host} is not the address of a node of this cluster"
        return f"a password is required, because {host} is a public address"

    def refuses_link(self, link: LinkRecord) -> bool:
        """Return whether a link that is being held would not be accepted again."""
        address = parse_address(link.address)
        if address is None or self._context.config.has_password:
            return False
        return not self.accepts(address.host, is_dialled=link.outbound)

    def accepts(self, host: str, *, is_dialled: bool) -> bool:
        """Return whether this host talks unencrypted to a numeric address."""
        config = self._context.config
        if is_trusted_host(config, host):
            return True
        is_on_lan = config.is_private(host)
        if is_on_lan and (not config.is_node or config.joins_others or is_dialled):
            return True
        if config.is_node and self._is_node_address(host):
            return True
        return (is_on_lan or config.accepts_none) and bool(self._members.members_at(host))

    def is_insider(self, host: str) -> bool:
        """Return whether a numeric address is private or trusted, or belongs to a member or a node."""
        is_node = host in (self._node_addresses or ())
        return is_private(host, self._context.config.private_subnets) or is_node or bool(self._members.members_at(host))

    def problems(self, sessions: Iterable[Session]) -> Iterator[ReportedProblem]:
        """Yield the alarms about members that are cut off, and about plaintext between nodes on the internet."""
        config, labels = self._context.config, PeerLabels(self._context)
        if config.has_password:
            return
        advice = ENCRYPT_CLUSTER if config.is_node else ENCRYPT_NETWORK
        if cut_off := abridged_set(map(labels.of, self._cut_off())):
            text = f"these members cannot connect without a password, because their addresses are public: {cut_off}"
            yield alarm(Problem.PASSWORD_REQUIRED, text, advice)
        exposed = (
            labels.of(session.hello.peer)
            for session in sessions
            if session.hello is not None and not is_private(session.remote.host, config.private_subnets)
        )
        if config.is_node and (names := abridged_set(exposed)):
            text = f"traffic to these nodes uses public addresses, and is not encrypted: {names}"
            yield alarm(Problem.PUBLIC_PLAINTEXT, text, advice)

    def _is_node_address(self, host: str) -> bool:
        if self._node_addresses is not None and host in self._node_addresses:
            return True
        # A node may connect from an address that the list lacks. That of a deleted node may have a new owner.
        facts, listed = self._context.facts, self._context.nodes
        nodes = (facts.get(peer, node_key(), NodeRecord) for peer in self._members.members_at(host))
        return any(node is not None and (self._node_addresses is None or node.uid in listed) for node in nodes)

    def _cut_off(self) -> Iterator[PeerName]:
        """Yield the unreachable members whose last link to this host would be refused now."""
        context = self._context
        last = read_last_addresses(context.facts.get(context.me, last_addresses_key(), LastAddresses))
        for peer, address in last.items():
            is_missing = not context.network.reachable(peer) and self._members.is_member(peer)
            has_link = context.facts.get(context.me, link_key(peer), LinkRecord) is not None
            if is_missing and not has_link and not self.accepts(address.target.host, is_dialled=True):
                yield peer
