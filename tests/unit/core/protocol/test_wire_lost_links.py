"""Tests the encoding of the lost links in a heartbeat."""

import msgpack
import pytest

from core.errors import PeerFault
from core.protocol import wire
from core.protocol.messages import LOST_LINKS_MAX, Heartbeat, Renew
from core.types import PeerName


def test_largest_report_is_ignored_by_a_decoder_that_does_not_know_the_field() -> None:
    heartbeat = Heartbeat(lost_links=(PeerName("x" * wire.PEER_NAME_SIZE_MAX),) * LOST_LINKS_MAX)
    assert wire.decode(wire.encode(heartbeat)) == heartbeat
    field = msgpack.unpackb(wire.encode(heartbeat))[-1]
    assert wire.decode(msgpack.packb([*msgpack.unpackb(wire.encode(Renew())), field])) == Renew()


@pytest.mark.parametrize("field", [["a"], b"\xff", b"a\0", b"x" * 65, b"a\0" * LOST_LINKS_MAX + b"a"], ids=range(5))
def test_invalid_report_is_rejected(field: object) -> None:
    with pytest.raises(PeerFault):
        wire.decode(msgpack.packb([*msgpack.unpackb(wire.encode(Heartbeat())), "", field]))
