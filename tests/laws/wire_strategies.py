"""Hypothesis strategies for the messages of the wire protocol."""

from hypothesis import strategies as st

from core.protocol import wire
from core.protocol.messages import (
    NEEDS,
    Buckets,
    Deltas,
    Digest,
    EspOffer,
    EspTaken,
    Have,
    Heartbeat,
    Hello,
    Message,
    NameTaken,
    Need,
    NotAdmitted,
    Renew,
    Routed,
    SpaceAsk,
    SpaceRefused,
)
from core.types import Address, PeerName
from crdt.fact import SEQ_MAX, Delta, Fact, Origin, StreamHead

IDENTIFIERS = st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"]), min_size=1, max_size=8)
TEXTS = st.text(st.characters(exclude_categories=["Cs"]), max_size=20)
NUMBERS = st.integers(0, SEQ_MAX)
PEERS = IDENTIFIERS.map(PeerName)
ORIGINS = st.builds(Origin, IDENTIFIERS, NUMBERS)
HEADS = st.lists(st.tuples(ORIGINS, NUMBERS), max_size=4).map(tuple)
ADDRESSES = st.integers(0, 1 << 128).map(Address)
FACTS = st.builds(Fact, st.integers(1, SEQ_MAX), IDENTIFIERS, IDENTIFIERS, st.none() | st.binary(max_size=20))
STREAM_HEADS = st.builds(StreamHead, NUMBERS, NUMBERS, st.integers(0, (1 << 128) - 1))
DELTAS = st.builds(Delta, ORIGINS, NUMBERS, STREAM_HEADS, st.lists(FACTS, max_size=4).map(tuple))
U64 = st.integers(0, (1 << 64) - 1)
ASKS = st.builds(SpaceAsk, ADDRESSES, ADDRESSES, st.booleans(), is_ephemeral=st.booleans())
BODIES = ASKS | st.builds(SpaceRefused, ADDRESSES, ADDRESSES, TEXTS)
HELLOS = st.builds(
    Hello,
    st.integers(0, 9),
    st.integers(0, 9),
    PEERS,
    TEXTS,
    U64,
    NUMBERS,
    st.integers(1, 65535),
    NUMBERS,
    TEXTS,
    st.booleans(),
    st.booleans(),
    st.sampled_from(("10.0.0.1 10.0.0.2", "fd00::1 fd00::2")),
    st.integers(1, 65535),
)
MESSAGES: st.SearchStrategy[Message] = st.one_of(
    HELLOS,
    st.just(Heartbeat()),
    st.builds(Heartbeat, lost_links=st.lists(PEERS, max_size=3).map(tuple)),
    st.just(Renew()),
    st.builds(Heartbeat, NUMBERS, NUMBERS),
    st.builds(Heartbeat, need=st.sampled_from(NEEDS)),
    st.builds(NameTaken, TEXTS),
    st.builds(NotAdmitted, TEXTS, st.booleans()),
    st.builds(Have, HEADS),
    st.builds(Need, HEADS),
    st.builds(Deltas, st.lists(DELTAS, max_size=3).map(tuple)),
    st.builds(Digest, st.integers(0, (1 << 128) - 1)),
    st.builds(Buckets, st.lists(U64, min_size=64, max_size=64).map(tuple), st.booleans()),
    st.builds(EspOffer, st.integers(0, wire.EPOCH_MAX), st.integers(wire.SPI_MIN, wire.SPI_MAX)),
    st.builds(EspTaken, st.integers(-1, wire.EPOCH_MAX)),
    st.builds(Routed, PEERS, PEERS, st.integers(0, 64), BODIES),
)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-9, 300) | st.binary(max_size=17) | st.text(max_size=4),
    lambda inner: st.lists(inner, max_size=9),
    max_leaves=8,
)
