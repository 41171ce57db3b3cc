"""A test harness for one host with a fake kernel and one neighbour, whose path probe results the test supplies."""

from __future__ import annotations

from core.config import Config
from core.effects import Effect
from core.events import LinkUp, PathDown, PathUp
from core.facts.keys import link_key, peer_key
from core.facts.types import LinkRecord, PeerRecord, ShortIdRecord, put
from core.kernel.objects import FASTDP, KernelObject
from core.mesh.status import ConnectionStatus
from core.protocol.messages import Deltas, Digest
from core.types import HostPort, LinkId
from crdt.fact import Delta, Origin
from crdt.store import Store
from tests.unit.core.playbook import HIGH, ME, Playbook, config, hello

SESSION = "0011223344556677"
NEXT = "8899aabbccddeeff"
FAR_ID = 77


class Frames(Playbook):
    """A host with the datapath enabled and one neighbour."""

    def __init__(self, wanted: Config | None = None, streams: tuple[Delta, ...] = (), incarnation: int = 1) -> None:
        super().__init__(wanted or config(datapath=True), streams, incarnation)
        self.start()

    def opens(
        self, number: int, session: str = SESSION, *, is_sealed: bool = False, host: str = "10.0.0.9", **changes: object
    ) -> None:
        """Accept a connection from the neighbour and receive its `Hello`."""
        self.happens(LinkUp(LinkId(number), False, HostPort(host, 40_000), None, session, is_sealed))
        self.hears(number, hello(HIGH, uid=number, **changes))  # type: ignore[arg-type]  # as in the playbook

    def learns(self, number: int) -> None:
        """Receive the neighbour's peer record, its short ID and its link to this host."""
        changes = (
            put(peer_key(), PeerRecord("n9", "", 6783, 0)),
            put("id/self", ShortIdRecord(FAR_ID)),
            put(link_key(ME), LinkRecord("10.0.0.5:6783", True, True, FASTDP)),
        )
        self.hears(number, Deltas((Store().write(Origin(HIGH, 1), changes),)))
        self.hears(number, Digest(self.replica.store.digest.root))
        self.passes(1_000)
        self.fires("mesh/routes")

    def goes_up(self, transport: str, session: str = SESSION, address: str = "10.0.0.9:6784") -> list[Effect]:
        return self.happens(PathUp(session, transport, 1376, address))

    def goes_down(self, transport: str, why: str = "no answer", session: str = SESSION) -> list[Effect]:
        return self.happens(PathDown(session, transport, why))

    @property
    def link_fact(self) -> LinkRecord:
        record = self.replica.facts.get(ME, link_key(HIGH), LinkRecord)
        assert record is not None
        return record

    @property
    def choice(self) -> tuple[bool, str]:
        return self.link_fact.established, self.link_fact.transport

    @property
    def line(self) -> ConnectionStatus:
        return self.replica.mesh.describe().connections[0]

    def wants(self, *kinds: type[KernelObject]) -> list[KernelObject]:
        return [item for item in self.replica.desired() if isinstance(item, kinds)]
