"""A test harness for one host with a fake kernel and one neighbour, whose path probe results the test supplies."""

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
NEXT_SESSION = "8899aabbccddeeff"
PEER_SHORT_ID = 77


class DatapathHost(Playbook):
    """A host with the datapath enabled and one neighbour."""

    def __init__(
        self, host_config: Config | None = None, streams: tuple[Delta, ...] = (), incarnation: int = 1
    ) -> None:
        super().__init__(host_config or config(datapath=True), streams, incarnation)
        self.start()

    def accept(
        self,
        number: int,
        session: str = SESSION,
        *,
        is_encrypted: bool = False,
        host: str = "10.0.0.9",
        **changes: object,
    ) -> None:
        """Accept a connection from the neighbour and receive its `Hello`."""
        self.happens(LinkUp(LinkId(number), False, HostPort(host, 40_000), None, session, is_encrypted))
        self.hears(number, hello(HIGH, uid=number, **changes))  # type: ignore[arg-type]  # as in the playbook

    def receive_peer_facts(self, number: int) -> None:
        """Receive the neighbour's peer record, its short ID and its link to this host."""
        changes = (
            put(peer_key(), PeerRecord("n9", "", 6783, 0)),
            put("id/self", ShortIdRecord(PEER_SHORT_ID)),
            put(link_key(ME), LinkRecord("10.0.0.5:6783", True, True, FASTDP)),
        )
        self.hears(number, Deltas((Store().write(Origin(HIGH, 1), changes),)))
        self.hears(number, Digest(self.replica.store.digest.root))
        self.advance(1_000)
        self.fire_timer("mesh/routes")

    def path_up(self, transport: str, session: str = SESSION, address: str = "10.0.0.9:6784") -> list[Effect]:
        return self.happens(PathUp(session, transport, 1376, address))

    def path_down(self, transport: str, why: str = "no answer", session: str = SESSION) -> list[Effect]:
        return self.happens(PathDown(session, transport, why))

    @property
    def link_fact(self) -> LinkRecord:
        record = self.replica.facts.get(ME, link_key(HIGH), LinkRecord)
        assert record is not None
        return record

    @property
    def link_state(self) -> tuple[bool, str]:
        return self.link_fact.established, self.link_fact.transport

    @property
    def status(self) -> ConnectionStatus:
        return self.replica.mesh.describe().connections[0]

    def desired_objects(self, *kinds: type[KernelObject]) -> list[KernelObject]:
        return [item for item in self.replica.desired() if isinstance(item, kinds)]
