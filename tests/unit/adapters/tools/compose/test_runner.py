"""Tests the steps of `weave compose-up` whose effect depends on how Compose is called."""

from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.shared.command_line import Failure
from adapters.tools.compose import runner
from adapters.tools.compose.dependencies import Need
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


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"image": "app"}, "11111111"),
        ({"image": "app", "pull_policy": "always"}, "22222222"),
        ({"image": "other"}, ""),
        ({"image": "app", "pull_policy": "never"}, ""),
        ({"image": "app", "build": {}}, ""),
    ],
)
def test_a_job_is_compared_with_the_registrys_image_that_is_about_to_start(
    monkeypatch: pytest.MonkeyPatch, settings: dict[str, object], expected: str
) -> None:
    compared: list[str] = []
    monkeypatch.setattr(runner.Starter, "run", lambda self, *_, **__: compared.append(self.releases["migrate"].images))
    web = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}, **settings}
    digests = ["app@sha256:111111111"]

    def compose(_files: Sequence[str], *args: str) -> None:
        assert args == ("pull", "web")
        digests[0] = "app@sha256:222222222"

    daemon = SimpleNamespace(image=lambda _: Image("id", repo_digests=tuple(digests)))
    files = SimpleNamespace(own=(), release_of=lambda *image: release_of("compose.yaml", "digest", *image))
    needs = {"web": [Need("migrate", ["b"], "service_completed_successfully", True)]}
    Runner(compose, daemon, files, shop(web=web, migrate={"image": "app"}), "a").run([StartServices(needs, (), 1)])
    assert compared == [expected]
