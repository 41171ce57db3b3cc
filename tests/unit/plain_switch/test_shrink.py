"""The twin test's shrinker keeps what a difference needs, and nothing else."""

from tests.plain_switch.shrink import shrink
from tests.plain_switch.steps import AgeBridges, Datagram, Join, Ping, Policy, Story

NOISE = (Ping("a1", "b2"),) * 7
CAST = ("a1", "b2")


def first_large_datagram_after_ageing(story: Story) -> int | None:
    for index, step in enumerate(story.steps):
        if isinstance(step, Datagram) and step.size > 1500 and AgeBridges() in story.steps[:index]:
            return index
    return None


def test_needless_steps_settings_and_fields_are_removed() -> None:
    steps = (*NOISE, AgeBridges(), *NOISE, Datagram("a1", "b2", version=6, size=4000, tos=3), *NOISE)
    story = Story(CAST, steps, policy=Policy(ingress=()), drops_invalid=True)
    shrunk = shrink(story, 15, first_large_datagram_after_ageing)
    assert shrunk == Story(CAST, (AgeBridges(), Datagram("a1", "b2", size=4000)))


def test_a_change_stays_because_the_hosts_have_already_made_it() -> None:
    needed = (AgeBridges(), Datagram("a1", "b2", size=4000))
    story = Story(CAST, (*NOISE, Join(), *NOISE, *needed))
    assert shrink(story, 16, first_large_datagram_after_ageing).steps == (Join(), *needed)


def test_a_difference_that_does_not_recur_keeps_its_story() -> None:
    story = Story(CAST, NOISE, drops_invalid=True)
    assert shrink(story, len(NOISE) - 1, lambda _: None) == story
