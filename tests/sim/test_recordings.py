"""Tests that every run of a simulated agent can be recorded and replayed, so its state depends only on its events."""

import platform
import random

import pytest

from core.config import Config, Recovered
from core.effects import Effect
from core.events import Event
from core.formats.recording import MAGIC, Begun, Found, Told, effect_digests, encode
from core.replica import Replica
from core.types import Instant
from sim.explore.campaign import run_seed
from sim.recording import Replay

pytestmark = pytest.mark.nightly("slow tests of the simulator's tools")
QUERY_INTERVAL = 7
"""The number of replayed steps between status queries. The recorded replica did not receive these queries."""


class RecordingReplica(Replica):
    """A replica that records its events and effects."""

    instances: list[RecordingReplica]

    def __init__(self, config: Config, recovered: Recovered, entropy: random.Random) -> None:
        seed = entropy.getrandbits(128)
        begun = Begun(config, recovered.origin, len(recovered.streams), seed, platform.python_version())
        self.recording = [MAGIC, encode(begun), *(encode(Found(stream)) for stream in recovered.streams)]
        self.instances.append(self)
        super().__init__(config, recovered, random.Random(seed))

    def apply(self, event: Event, at: Instant) -> list[Effect]:
        self.recording.append(encode(Told(at, event)))
        effects = super().apply(event, at)
        self.recording.append(encode(effect_digests(effects)))
        return effects


@pytest.mark.parametrize("seed", [2, 5, 11])
def test_every_agent_recording_from_a_run_with_faults_replays_identically(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(RecordingReplica, "instances", [], raising=False)
    assert not run_seed(seed, RecordingReplica).violation
    assert len(RecordingReplica.instances) > 1
    for instance in RecordingReplica.instances:
        replay = Replay(b"".join(instance.recording))
        for count, step in enumerate(replay.steps()):
            assert not step.difference, step
            if count % QUERY_INTERVAL == 0:
                replay.replica.describe(step.at)
        assert replay.replica.store.digest.root == instance.store.digest.root
