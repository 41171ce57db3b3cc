"""A replica with a password and a host key, on which tests run the commands of the network lock."""

from core.effects import Answer, Effect, Ok
from core.events import Command, CommandReceived, LinkUp, LockNetwork
from core.facts.keys import home_key, host_key_key, peer_key
from core.facts.types import HomeRecord, HostKeyRecord, PeerRecord, put
from core.protocol.credentials import Credentials
from core.protocol.messages import Deltas, Digest
from core.types import HostPort, LinkId, PeerName, RequestId
from core.version import VERSION
from crdt.fact import Change, Origin
from crdt.stream import Stream
from tests.unit.core.contexts import link_to
from tests.unit.core.playbook import ME, Playbook, config, hello, of


class KeyedHost(Playbook):
    def __init__(self, **settings: object) -> None:
        super().__init__(config(**{"has_password": True, "credentials": Credentials("own-key"), **settings}))
        self.start()

    def request(self, command: Command) -> list[Effect]:
        return self.happens(CommandReceived(RequestId(1), command))

    def command(self, command: Command) -> str:
        """Run a command, and return its response."""
        (answer,) = of(self.request(command), Answer)
        return answer.reply.text if isinstance(answer.reply, Ok) else f"no: {answer.reply.why}"

    def connect(self, link: int, credentials: Credentials) -> list[Effect]:
        """Accept a connection whose handshake has proved these keys."""
        remote = HostPort(f"10.0.1.{link}", 6783)
        return self.happens(LinkUp(LinkId(link), False, remote, None, "session", True, credentials=credentials))

    def meet(self, link: int, peer: PeerName, key: HostKeyRecord) -> None:
        """Connect a peer, and catch up with it."""
        self.connect(link, Credentials(key.key))
        self.hears(link, hello(peer))
        identity = put(peer_key(), PeerRecord(f"n{peer[-1]}", VERSION, 6783, 0))
        home = put(home_key(), HomeRecord("10.32.0.0/24", ""))
        self.receive(peer, identity, home, put(host_key_key(), key), link_to(ME))
        self.hears(link, Digest(self.replica.store.digest.root))

    def receive(self, peer: PeerName, *changes: Change, link: int = 0) -> list[Effect]:
        """Receive new facts of a peer, by default on its own connection."""
        stream = self.replica.store.stream(Origin(peer, 1)) or Stream.empty(Origin(peer, 1))
        delta = stream.append(changes).delta(stream.head.seq)
        return self.hears(link or self.replica.mesh.sessions.links[peer], Deltas((delta,)))


def with_members(*peers: PeerName) -> KeyedHost:
    """Return a host that has locked the network. The first peer has link 1 and the key `key-1`, and so on."""
    host = KeyedHost()
    for link, peer in enumerate(peers, 1):
        host.meet(link, peer, HostKeyRecord(f"key-{link}", VERSION, ""))
    assert host.command(LockNetwork()).startswith("The network is locked")
    return host
