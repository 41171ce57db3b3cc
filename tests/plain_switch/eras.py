"""The settings that are slow to change, by seed. Consecutive seeds form an era, whose stories share their hosts.

Eras follow each other in a fixed order, so that a few minutes from any seed cover all settings.
"""

from dataclasses import dataclass

from tests.plain_switch.steps import BlockVxlan, Change, Join, RestartAgent, SetMtu, Setup, UseSleeve

STORIES_PER_ERA = 60
WIREGUARD_MTU = 1420


@dataclass(frozen=True, slots=True)
class Era:
    setup: Setup
    changes: tuple[Change, ...]
    """They are spread evenly over the era, each in the middle of a story."""


ERAS = (
    Era(Setup(), (RestartAgent("a"), Join())),
    Era(
        Setup(has_second_addresses=True, serves_inner_subnet=True, closes_inner_subnet=True),
        (Join(WIREGUARD_MTU), RestartAgent("b")),
    ),
    Era(Setup(is_encrypted=True), (RestartAgent("c"),)),
    Era(Setup(has_tiny_maps=True, serves_inner_subnet=True), (SetMtu(1300), BlockVxlan("c"))),
    Era(Setup(has_tiny_maps=True, underlay_version=6), (UseSleeve("a"),)),
)
"""The default settings come first. The two eras that never bypass the VXLAN device do not follow each other."""
STORIES_PER_ROUND = len(ERAS) * STORIES_PER_ERA


def era_of(seed: int) -> Era:
    return ERAS[seed // STORIES_PER_ERA % len(ERAS)]


def changes_of(seed: int) -> tuple[list[Change], list[Change]]:
    """Return the changes that were made before a seed's story, and those that it makes."""
    changes, position = era_of(seed).changes, seed % STORIES_PER_ERA
    due = {STORIES_PER_ERA * (index + 1) // (len(changes) + 1): change for index, change in enumerate(changes)}
    return [due[at] for at in due if at < position], [due[at] for at in due if at == position]
