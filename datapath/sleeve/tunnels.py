"""The table of tunnels in the sleeve process, which carries frames between hosts in userspace.

The table finds the tunnel for each outgoing frame and for each incoming datagram or probe. It also replaces tunnels
without losing frames. When an agent restarts, it negotiates new keys with each peer, so two tunnels to the same peer
exist for a while. Both of them receive, but frames are sent through the old tunnel until the new one is confirmed to
work in both directions (make before break).
"""

from collections.abc import Iterator

from core.ordered_set import OrderedSet
from datapath.sleeve.control import Path
from datapath.sleeve.encoder import SendState
from datapath.sleeve.neighbour import SLEEVE, STREAM, Neighbour

LINGER_MS = 10_000
"""How long the old tunnel keeps receiving after the new one has replaced it."""
LINGERING_MAX = 2
"""The maximum number of tunnels to one neighbour, besides the newest and the one in use."""
HOLD_MS = 70_000
"""How long a tunnel of an earlier agent waits for a new session with its neighbour. That is a little longer than the
neighbour's agent keeps the link (`core.mesh.connections.sessions.HOLD_MS`)."""
GROW_MS = 1_000
"""How long a working new tunnel may take to confirm the same path MTU as the old one."""


class Tunnels:
    """The newest tunnel to each neighbour, and earlier ones while they exist.

    After the switch to a new tunnel, the old one keeps receiving for `LINGER_MS`, because the neighbour may switch
    later. Both ends follow this rule, so no frame has to wait for a new session.
    """

    def __init__(self) -> None:
        self.by_number: dict[int, Neighbour] = {}
        """The tunnel that carries frames to a neighbour, by short ID."""
        self.by_receiver: dict[int, Neighbour] = {}
        """The tunnel that a received datagram belongs to."""
        self.by_tag: dict[bytes, Neighbour] = {}
        """The tunnel that a received probe or stream belongs to."""
        self.by_sending: dict[SendState, Neighbour] = {}
        """The tunnel of a sending state."""
        self.secrets: dict[Neighbour, bytearray] = {}
        """The link secrets, for the next worker. The agent keeps them for as long."""
        self._newest: dict[str, Neighbour] = {}
        self._previous: dict[str, Neighbour] = {}
        self._until_ms: dict[Neighbour, int] = {}
        self._confirmed_ms: dict[Neighbour, int] = {}
        self._working: OrderedSet[tuple[str, str]] = OrderedSet()

    def __iter__(self) -> Iterator[Neighbour]:
        """Yield all tunnels."""
        yield from tuple(self.by_sending.values())

    def __len__(self) -> int:
        return len(self.by_sending)

    def newest(self, peer: str) -> Neighbour | None:
        """Return the tunnel to a peer that the agent has set last."""
        return self._newest.get(peer)

    def carries(self, neighbour: Neighbour) -> bool:
        """Return whether a tunnel works in both directions, by UDP or by its TCP stream."""
        session = neighbour.wanted.session
        return (session, SLEEVE) in self._working or (session, STREAM) in self._working

    def may_reconnect(self, silent: Neighbour) -> bool:
        """Return whether a silent tunnel may replace its socket.

        It may not while another tunnel to the same peer works over UDP. The kernel would deliver that tunnel's
        datagrams to the new socket, and closing it at the next attempt would discard those that are queued.
        """
        others = (item for item in self.of(silent.wanted.peer) if item is not silent)
        return silent.endpoint.socket is None or all(
            (item.wanted.session, SLEEVE) not in self._working for item in others
        )

    def previous_in_use(self, session: str) -> Neighbour | None:
        """Return the previous tunnel, if it still carries the frames because this session is not confirmed yet."""
        for peer, new in self._newest.items():
            if new.wanted.session == session:
                old = self._previous.get(peer)
                is_in_use = old is not None and self.by_number.get(new.wanted.number) is old
                return old if old is not None and is_in_use and self.carries(old) else None
        return None

    def record_path(self, path: Path) -> None:
        """Record the state of a transport that a neighbour reports."""
        if path.is_up:
            self._working.add((path.session, path.transport))
        else:
            self._working.discard((path.session, path.transport))

    def add(self, tunnel: Neighbour, secret: bytearray, now_ms: int) -> tuple[Neighbour, ...]:
        """Add a new tunnel to a neighbour; return the old ones that are no longer needed.

        A third session may begin when only one end has switched to the second tunnel. Each end then keeps sending
        through the tunnel that it was using, and its unused tunnel keeps receiving for `LINGER_MS`.
        """
        peer, session = tunnel.wanted.peer, tunnel.wanted.session
        older = self.of(peer)
        kept = next((item for item in older if self._is_worth_keeping(item, tunnel)), None)
        lingering: list[Neighbour] = []
        self._previous.pop(peer, None)
        if kept is not None:
            self._previous[peer] = kept
            lingering = [item for item in older if item is not kept and item.wanted.session != session][-LINGERING_MAX:]
        for item in lingering:
            self._until_ms.setdefault(item, now_ms + LINGER_MS)
        self._newest[peer] = tunnel
        self._register(tunnel, secret)
        self._use(tunnel if kept is None else kept, tunnel.wanted.number)
        return tuple(item for item in older if item is not kept and item not in lingering)

    def add_inherited(self, tunnel: Neighbour, secret: bytearray, now_ms: int) -> None:
        """Add a tunnel of the previous worker. It stays until the agent sets a new one to that neighbour. If there are
        two to one neighbour, the one added last carries frames, and both receive."""
        self._previous[tunnel.wanted.peer] = tunnel
        self._until_ms[tunnel] = now_ms + HOLD_MS
        self._register(tunnel, secret)
        self._use(tunnel, tunnel.wanted.number)

    def renumber(self, tunnel: Neighbour, number: int) -> None:
        """Set the short ID of a neighbour."""
        self._use(self._in_use(tunnel.wanted.peer) or tunnel, number)

    def of(self, peer: str) -> tuple[Neighbour, ...]:
        """Return all tunnels to a neighbour."""
        return tuple(item for item in self if item.wanted.peer == peer)

    def in_order_of_use(self) -> tuple[Neighbour, ...]:
        """Return all tunnels, those that carry frames last."""
        return tuple(sorted(self, key=lambda item: item in self.by_number.values()))

    def remove(self, tunnel: Neighbour) -> None:
        """Remove a tunnel from all indexes, and overwrite its secret."""
        peer, receiver = tunnel.wanted.peer, tunnel.receiving.receiver
        for table in (self._newest, self._previous):
            if table.get(peer) is tunnel:
                del table[peer]
        for number in [number for number, item in self.by_number.items() if item is tunnel]:
            del self.by_number[number]
        del self.by_sending[tunnel.sending]
        if self.by_receiver.get(receiver) is tunnel:
            del self.by_receiver[receiver], self.by_tag[tunnel.in_tag]
        for transport in (SLEEVE, STREAM):
            self._working.discard((tunnel.wanted.session, transport))
        self._until_ms.pop(tunnel, None)
        self._confirmed_ms.pop(tunnel, None)
        secret = self.secrets.pop(tunnel)
        secret[:] = bytes(len(secret))
        remaining = self._newest.get(peer)
        if remaining is not None and self._in_use(peer) is None:
            self._use(remaining, remaining.wanted.number)

    def settle(self, now_ms: int) -> tuple[Neighbour, ...]:
        """Switch to new tunnels that are confirmed to work; return the previous ones that have expired."""
        for peer, old in tuple(self._previous.items()):
            new = self._newest.get(peer)
            if new is not None and self.by_number.get(new.wanted.number) is old and self._is_better(new, old, now_ms):
                self._use(new, new.wanted.number)
                self._until_ms[old] = now_ms + LINGER_MS
        for old, until_ms in self._until_ms.items():
            new = self._newest.get(old.wanted.peer)
            if new is not None and self.by_number.get(new.wanted.number) is new and self.carries(new):
                self._until_ms[old] = min(until_ms, now_ms + LINGER_MS)
        return tuple(item for item, until_ms in self._until_ms.items() if now_ms >= until_ms)

    def _in_use(self, peer: str) -> Neighbour | None:
        return next((item for item in self.by_number.values() if item.wanted.peer == peer), None)

    def _is_worth_keeping(self, old: Neighbour, new: Neighbour) -> bool:
        is_other = old.wanted.session != new.wanted.session
        return is_other and old in self.by_number.values() and self.carries(old)

    def _is_better(self, new: Neighbour, old: Neighbour, now_ms: int) -> bool:
        if not self.carries(old):
            return True
        if not self.carries(new):
            self._confirmed_ms.pop(new, None)
            return False
        confirmed_ms = self._confirmed_ms.setdefault(new, now_ms)
        return new.sending.capacity >= old.sending.capacity or now_ms - confirmed_ms >= GROW_MS

    def _register(self, tunnel: Neighbour, secret: bytearray) -> None:
        self.by_sending[tunnel.sending] = self.by_receiver[tunnel.receiving.receiver] = self.by_tag[tunnel.in_tag] = (
            tunnel
        )
        self.secrets[tunnel] = secret

    def _use(self, tunnel: Neighbour, number: int) -> None:
        for other in [other for other, item in self.by_number.items() if item.wanted.peer == tunnel.wanted.peer]:
            del self.by_number[other]
        tunnel.receiving.number = number
        self.by_number[number] = tunnel
