"""Tests the steps of `weave compose-up` whose effect depends on how Compose is called."""

from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.shared.command_line import Failure
from adapters.tools.compose import runner
from adapters.tools.compose.runner import Runner
from adapters.tools.compose.situation import Image
from adapters.tools.compose.steps import CheckFiles, PullImages, RemoveContainers, StartServices
from core.compose.job_releases import release_of
from tests.laws.compose_model import ModelHost
from tests.unit.adapters.tools.compose.situations import plan, shop


class OneOverride:
    """Stands in for the project's files."""

    own = ()

    def __init__(self, text: str = "") -> None:
        self._text = text

    def overrides(self, *_args: object) -> dict[Path, str]:
        return {Path("weave.yaml"): self._text}


class ConfinedCompose:
    """Reads all files except those in one directory."""

    def __init__(self, hidden: Path) -> None:
        self._hidden = hidden

    def config(self, files: Sequence[str]) -> None:
        for path in map(Path, files):
            if path.is_relative_to(self._hidden):
                raise Failure(f"{path} does not exist")
            if path.read_text() == "invalid":
                raise Failure("the project is invalid")


@pytest.mark.parametrize(
    ("hidden", "text", "error"),
    [(".", "valid", "cannot read .* snap"), ("other", "invalid", "^the project is invalid$")],
)
def test_a_compose_that_cannot_read_the_hosts_file_is_told_from_an_invalid_project(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hidden: str, text: str, error: str
) -> None:
    monkeypatch.setattr(runner, "HOST_DIRECTORY", tmp_path)
    steps = [CheckFiles(plan("a").contents)]
    with pytest.raises(Failure, match=error):
        Runner(ConfinedCompose(tmp_path / hidden), None, OneOverride(text), shop(), "a").run(steps)
    assert list(tmp_path.iterdir()) == []


def test_each_removed_container_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    host = ModelHost("a", {"db": "", "web": ""})
    host(host.own, "up")
    Runner(host, host, host, host.project, "a").run([RemoveContainers(["shop-db-1", "shop-web-1"])])
    assert host.containers() == []
    assert "shop-db-1, shop-web-1" in capsys.readouterr().err


def test_a_pull_replaces_an_image_whatever_the_services_own_policy_is() -> None:
    releases = {"db": "old", "web": "old"}

    def compose_with_policy_missing(_files: Sequence[str], verb: str, *args: str) -> None:
        if verb == "pull" and "--policy=always" in args:
            releases.update({name: "new" for name in releases if name in args})

    Runner(compose_with_policy_missing, None, OneOverride(), shop(), "a").run([PullImages(["web"])])
    assert releases == {"db": "old", "web": "new"}


@pytest.mark.parametrize(("pulled", "expected"), [((), ""), (("app",), "12345678")])
def test_a_jobs_image_is_compared_only_if_it_was_just_pulled(
    monkeypatch: pytest.MonkeyPatch, pulled: tuple[str, ...], expected: str
) -> None:
    compared: list[str] = []
    monkeypatch.setattr(runner.Starter, "run", lambda self, _: compared.append(self.releases["migrate"].images))
    web = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
    daemon = SimpleNamespace(image=lambda _: Image("id", repo_digests=("app@sha256:123456789",)))
    files = SimpleNamespace(own=(), release_of=lambda *image: release_of("compose.yaml", "digest", *image))
    Runner(None, daemon, files, shop(web=web, migrate={"image": "app"}), "a").run(
        [StartServices({}, (), 1, pulled=pulled)]
    )
    assert compared == [expected]
