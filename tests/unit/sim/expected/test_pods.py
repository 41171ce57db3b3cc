"""Tests the simulator's model of the labels of pods."""

from sim.expected.pods import ExpectedPods


def test_label_is_expected_only_between_its_confirmation_and_the_next_request() -> None:
    pods = ExpectedPods()
    pods.record_request(0, "c1")
    pods.answered(0, "c1 app=web")
    assert (pods.sure(0), pods.sure(1)) == ({"c1": "app=web"}, {})
    pods.record_request(0, "c1")
    assert pods.sure(0) == {}


def test_confirmation_after_the_exit_of_a_pod_is_ignored() -> None:
    pods = ExpectedPods()
    pods.record_request(0, "c1")
    pods.end(0, "c1")
    pods.answered(0, "c1 app=web")
    assert pods.sure(0) == {}
