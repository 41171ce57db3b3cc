"""Tests the messages between the agent and the sleeve process."""

import random

from datapath.sleeve.control import ControlError, SetTunnel, decode, encode


def test_corrupted_control_messages_are_rejected_or_decode_to_the_right_types() -> None:
    rng = random.Random(7)
    message = SetTunnel("p", "s", True, 5, "198.18.0.1", 6783, True, False, 1376, 7, 0, 0, 9)
    packet = encode(message, bytes(range(32)))
    assert decode(memoryview(packet)) == message
    for _ in range(20_000):
        corrupted = bytearray(packet)
        for _ in range(rng.randint(1, 4)):
            corrupted[rng.randrange(32, len(corrupted))] = rng.getrandbits(8)
        corrupted = corrupted[: rng.randint(32, len(corrupted))] if rng.random() < 0.3 else corrupted
        try:
            decoded = decode(memoryview(corrupted))
        except ControlError:
            continue
        assert type(decoded) is SetTunnel
        assert all(type(getattr(decoded, name)) is type(getattr(message, name)) for name in message.__slots__)
