"""Tests the line with which a helper process sends its problems to the agent."""

from adapters.shared.children.control_socket import ALARM, ALARM_SIZE_MAX
from adapters.shared.children.problem_lines import decode_problems, encode_problems
from core.health.diagnostic import alarm, warning
from core.health.problems import Problem


def test_problems_arrive_unchanged() -> None:
    problems = [
        alarm(Problem.DOCKER_IPAM, "é", "do it"),
        warning(Problem.DOCKER_NETWORK_FOREIGN, "x", "y", subject="z"),
    ]
    assert decode_problems(encode_problems(problems)) == problems


def test_line_of_version_0_8_is_one_alarm_or_none() -> None:
    assert decode_problems(b"alarm a job failed") == [alarm(Problem.ALARM, "a job failed")]
    assert encode_problems([]) == b"alarm \n"
    assert decode_problems(b"alarm ") == []


def test_problems_that_do_not_fit_are_left_out() -> None:
    line = encode_problems([alarm(Problem.JOB_FAILING, "x" * 10_000)] * 50)
    assert len(line) <= len(ALARM) + ALARM_SIZE_MAX + 1
    assert {problem.kind for problem in decode_problems(line)} == {"job-failing"}
