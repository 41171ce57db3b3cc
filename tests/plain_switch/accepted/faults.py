"""The known faults of weavenet, which `switch-differences.md` lists. A fix replaces its rule with a stored story."""

from __future__ import annotations

from tests.plain_switch.layout import EXPOSED, Via
from tests.plain_switch.situation import Situation
from tests.plain_switch.steps import Datagram, SetPolicy, Step


def conntrack_remembers_denied_datagrams(situation: Situation, step: Step) -> bool:
    """The programs drop a call of a service only after conntrack has recorded it, unlike a rule in `forward`.

    The endpoint's own datagrams between the same ports then count as replies, if they pass that conntrack: from a plain
    port to the client, or to the host that has masqueraded the client.
    """
    has_policy = situation.story.policy is not None or situation.has_happened(SetPolicy)
    if not has_policy or not isinstance(step, Datagram):
        return False
    calls = (past for past in situation.past if isinstance(past, Datagram) and past.via != Via.DIRECT)
    return any(
        (call.target, call.port, call.source_port) == (step.source, step.source_port, step.port)
        and (step.target == call.source if step.source in situation.places else step.target in EXPOSED)
        for call in calls
    )


AVOIDED = (conntrack_remembers_denied_datagrams,)
