"""Tests that the invariants demand nothing that the manual does not promise."""

from sim import HostSpec, Scenario, Step, play
from sim.actions import (
    AllocateAddresses,
    ApplyPolicy,
    Attach,
    BackUp,
    ClaimAddress,
    Cut,
    CutPower,
    Export,
    Expose,
    Invite,
    Join,
    Kill,
    Pause,
    Reinstall,
    Reset,
    RollBack,
    Split,
    Start,
)

NAMES = ("relay", "ann", "bob", "cid")
HOSTS = tuple(HostSpec(name, NAMES[:index]) for index, name in enumerate(NAMES))


def test_member_cannot_join_with_an_invitation_that_was_never_issued() -> None:
    steps = (Step(0, Invite("ann", 1)), Step(500, Join("ann", "relay", 1)))
    report = play(Scenario("1", HOSTS[:2], "10.32.0.0/24", "seed", 5_000, steps, password=True, host_keys=True))
    assert not report.violation
    assert len(report.refused) == 1
    assert [step.at_ms for step in report.skipped] == [500]


def test_link_may_fail_while_a_relay_is_paused() -> None:
    steps = (
        Step(2_000, Attach("ann", "web")),
        Step(2_000, Attach("bob", "db")),
        Step(38_000, Pause("relay", 120_000, with_sleeve=False)),
        Step(40_000, Cut("ann", "bob")),
        Step(40_000, Cut("bob", "ann")),
    )
    assert not play(Scenario("1", HOSTS, "10.32.0.0/16", "seed", 70_000, steps)).violation


def test_restarted_agent_may_hold_its_link_to_a_dead_host_for_a_minute() -> None:
    steps = (
        Step(2_000, Attach("ann", "web")),
        Step(5_000, CutPower("ann")),
        Step(6_000, Kill("relay")),
        Step(6_000, Start("relay")),
    )
    assert not play(Scenario("1", HOSTS[:2], "10.32.0.0/16", "seed", 100_000, steps)).violation


def test_link_may_be_held_if_its_connection_is_reset_as_its_path_fails() -> None:
    steps = (Step(2_000, Attach("ann", "web")), Step(9_000, Reset("relay", "ann")), Step(9_000, Cut("relay", "ann")))
    assert not play(Scenario("1", HOSTS[:2], "10.32.0.0/16", "seed", 110_000, steps)).violation


def test_host_that_is_reinstalled_under_another_name_need_not_listen_for_its_former_service() -> None:
    steps = (
        Step(2_000, Attach("ann", "web")),
        Step(3_000, Export("relay", 1)),
        Step(9_000, Reinstall("relay", renamed=True)),
        Step(30_000, Expose("relay")),
    )
    scenario = Scenario(
        "1", HOSTS[:2], "10.32.0.0/16", "consensus", 40_000, steps, allow=("two-rings",), default_init=True
    )
    report = play(scenario)
    assert (report.violation, report.skipped) == ("", ())


def test_service_may_try_the_endpoints_of_a_host_that_was_reinstalled_under_another_name() -> None:
    steps = (
        Step(2_000, Attach("ann", "web")),
        Step(3_000, Export("ann", 1, "web", is_everywhere=True)),
        Step(20_000, Reinstall("ann", renamed=True)),
    )
    report = play(Scenario("1", HOSTS[:3], "10.32.0.0/16", "consensus", 25_000, steps, allow=("two-rings",)))
    assert (report.violation, report.skipped) == ("", ())


def test_host_may_keep_its_last_address_for_a_request_that_also_needs_another_one() -> None:
    steps = (
        Step(2_000, ClaimAddress("relay", "ipv6-only", "fd00::1")),
        Step(4_000, AllocateAddresses("relay", ("one",))),
        Step(6_000, AllocateAddresses("relay", ("two",))),
        Step(9_000, Attach("ann", "web", "net:10.32.0.0/30")),
    )
    assert not play(Scenario("1", HOSTS[:2], "10.32.0.0/30,fd00::/126", "seed", 10_000, steps, kernels=True)).violation


def test_host_that_is_cut_off_need_not_start_a_container_in_a_subnet_that_others_own() -> None:
    steps = (Step(0, Split(("relay",))), Step(0, Attach("ann", "web", "net:10.32.0.0/23")))
    assert not play(Scenario("1", HOSTS[:2], "10.32.0.0/22", "seed", 20_000, steps)).violation


def test_restored_host_without_a_target_may_reuse_sequence_numbers_also_if_amnesia_is_allowed() -> None:
    server = "h0"
    before = (BackUp(server), ApplyPolicy(server, 1, 1))
    after = (RollBack(server), Start(server), ApplyPolicy(server, 1, 0), Kill(server))
    steps = (*(Step(60, action) for action in before), *(Step(100, action) for action in after))
    hosts = (HostSpec("h0"), HostSpec("h1", (server,)))
    report = play(Scenario("2", hosts, "10.32.0.0/12", "seed", 101, allow=("amnesia",), steps=steps))
    assert not report.violation, report
