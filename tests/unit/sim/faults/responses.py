"""Reads the responses of a simulated host."""

from core.effects import Answer, Ok
from sim.actions import (
    HostIndex,
)
from tests.unit.sim.watched import SimulatedNetwork


def responses(network: SimulatedNetwork, host: HostIndex) -> list[tuple[int, str]]:
    """Return the time and text of each response that a host has sent."""
    return [
        (at_ms, effect.reply.text if isinstance(effect.reply, Ok) else effect.reply.why)
        for at_ms, index, _, effects in network.history
        if index == host
        for effect in effects
        if isinstance(effect, Answer)
    ]
