"""Docker is the oracle: Compose projects behave on two hosts as on one, except as the manual's table describes.

To compare the Compose files of another directory (see `comparison/deployment.py`), set `WEAVE_COMPOSE_DIR`. Only
differences that the manual does not list then fail the test.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path

import pytest

from tests.docker.versions.both_dockers import NEWEST_AND_NIGHTLY_OLDER
from tests.docker.versions.comparison.containers import DOCKER_SOCKET, running_containers
from tests.docker.versions.comparison.deployment import (
    LAYOUTS,
    SHARED_PREFIX,
    Projects,
    deploy,
    deploy_with_compose_up,
    load,
)
from tests.docker.versions.comparison.differences import (
    DOCUMENTED,
    Difference,
    Rule,
    differences,
    manual_rows,
)
from tests.docker.versions.comparison.observation import (
    Answers,
    observe_containers,
    observe_listing,
)
from tests.docker.versions.docker_pair import Pair, docker_pair, remove_containers
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.waiting import eventually

OTHER_DIRECTORY = os.environ.get("WEAVE_COMPOSE_DIR")
DISCOVERY_SOCKET = "run/weave-discovery/docker.sock"


@pytest.fixture(scope="module")
def projects() -> Projects:
    return load(Path(OTHER_DIRECTORY or Path(__file__).with_name("comparison") / "projects"))


@pytest.fixture(scope="module", params=NEWEST_AND_NIGHTLY_OLDER)
def docker(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def pair(docker: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with docker_pair(docker, tmp_path_factory.mktemp("comparison"), f"--share-labels={SHARED_PREFIX}") as pair:
        yield pair


@pytest.fixture(scope="module")
def oracle(pair: Pair, projects: Projects) -> Answers:
    """The answers on one host with Docker's own networks."""
    deploy(projects, pair[:1])
    containers = running_containers(pair[:1])
    answers = observe_containers(containers, projects)
    for index in range(len(pair)):
        answers |= observe_listing(containers, pair[0], DOCKER_SOCKET, index)
    return answers


def test_each_row_of_the_manual_has_a_rule() -> None:
    assert manual_rows() == list(DOCUMENTED)


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.nightly("a comparison with Docker's own networks")
def test_projects_on_two_hosts_differ_from_dockers_networks_only_as_documented(
    docker: str, layout: str, pair: Pair, projects: Projects, oracle: Answers
) -> None:
    remove_containers(pair)
    if (docker, layout) == ("newest", "weavenet"):
        deploy_with_compose_up(projects, pair)
    else:
        deploy(projects, pair, LAYOUTS[layout])
    containers = running_containers(pair)
    assert set(containers) == {question.subject for question in oracle if question.aspect == "listed"}
    rules = {name: rule for name, rule in DOCUMENTED.items() if {*rule.only} <= {docker, layout}}

    def problems() -> list[str]:
        answers = observe_containers(containers, projects)
        for index, host in enumerate(pair):
            answers |= observe_listing(containers, host, DISCOVERY_SOCKET, index)
        return list(unexpected(differences(oracle, answers, projects, containers), rules))

    assert_eventually_none(problems)


def unexpected(found: Iterable[Difference], rules: Mapping[str, Rule]) -> Iterator[str]:
    """Yield the differences that match no rule, and the rules that match no difference."""
    unused = dict(rules)
    for difference in found:
        kind = difference.question.kind
        if name := next((name for name, rule in rules.items() if rule.kind == kind and rule.matches(difference)), None):
            unused.pop(name, None)
        else:
            yield f"undocumented: {difference}"
    if not OTHER_DIRECTORY:
        yield from (f"no longer occurs: {name}" for name in unused)


def assert_eventually_none(problems: Callable[[], list[str]]) -> None:
    """Repeat the comparison while names and health are still spreading; a failure shows the last problems."""
    last: list[str] = []

    def has_none() -> bool:
        last[:] = problems()
        return not last

    try:
        eventually(has_none, "the documented behaviour")
    except AssertionError as error:
        error.add_note("\n".join(last))
        raise
