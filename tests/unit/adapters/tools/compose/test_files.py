"""Tests how `weave compose-up` reads and writes its files. The samples were written by releases, and never change.

`tests/docker/versions/test_compose_up_files.py` checks what the real Compose makes of the files.
"""

import os
import shutil
import stat
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.runtimes.docker.declaration_files import DeclarationFiles
from adapters.shared.command_line import Failure
from adapters.shared.docker.storage import Directories, HostPath
from adapters.tools.compose import files, host_directory
from adapters.tools.compose.data import Kind, Storage
from adapters.tools.compose.declaration import digest_of
from adapters.tools.compose.stored import Applied, DataRecord, Stored
from adapters.tools.compose.transfer.record import Record, RecordFile, SavedContainer
from core.containers.description import ClaimedService, Declaration
from tests.unit.adapters.tools.compose.situations import NAMED, PEERS, bind, plan, shop

SAMPLES_0_10, SAMPLES_0_11, SAMPLES_0_12 = (Path(__file__).with_name(f"samples-0.{minor}.0") for minor in (10, 11, 12))
SAMPLE_PROJECT = shop(web={"volumes": [NAMED | {"read_only": True}]})
FILES_OF_0_12 = "/var/lib/shop/files"
PROJECT_OF_0_12 = shop(db={"volumes": [NAMED, {"type": "bind", "source": FILES_OF_0_12, "target": "/files"}]})
HOST_OF_0_12 = {"paths": {FILES_OF_0_12: HostPath(FILES_OF_0_12)}, "directories": Directories("/var/lib/shop")}
OVERRIDE_OF_0_9 = "# Written by 'weave compose-override'.\nnetworks: {default: {driver: weavenet}}\n"


class PlainVariables:
    """Stands in for Compose, for a `.env` without quotes or references."""

    def variables(self, *names: str) -> list[str]:
        lines = files.ENV.read_text().splitlines() if files.ENV.exists() else []
        values = dict(line.split("=", 1) for line in lines)
        return [values.get(name, "") for name in names]


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setenv("PWD", str(tmp_path / "shop"))
    for module in (files, host_directory):
        monkeypatch.setattr(module, "HOST_DIRECTORY", tmp_path)
    Path("compose.yaml").touch()


def convert(words: str = "a=db b", project: object = SAMPLE_PROJECT, **fields: object) -> files.ProjectFiles:
    found = files.ProjectFiles(PlainVariables())
    result = plan(words, project, stored=found.stored, applied=files.read_applied("shop"), **fields)
    found.save(found.overrides("shop", result.contents))
    return found


def install_samples(samples: Path) -> None:
    shutil.copytree(samples, ".", dirs_exist_ok=True)
    shutil.move("shop.yaml", host_directory.host_file("shop"))


def declaration_and_services(path: Path) -> tuple[str, str]:
    """Return the declaration without the claims, which older versions lack and ignore, and the overrides."""
    text = path.read_text()
    return text.splitlines()[0].partition(', "claims": ')[0].removesuffix("}"), text[text.index("\nservices:") :]


def test_the_files_of_0_10_0_are_read_and_weave_yaml_only_gains_the_peer_names() -> None:
    install_samples(SAMPLES_0_10)
    assert files.read_applied("shop") == Applied(
        "a", {"db": ["a"], "web": ["b"]}, {"default": {"db": 1}}, is_data_unknown=True
    )
    assert convert("").stored == Stored("shop", ["a=db", "b"], ["shop_data"], default_files=True)
    peers = f"  peers:\n    a: '{PEERS['a']}'\n    b: '{PEERS['b']}'\n"
    expected = (SAMPLES_0_10 / "weave.yaml").read_text().replace("networks:", f"{peers}networks:")
    assert Path("weave.yaml").read_text() == expected
    stored, applied = files.ProjectFiles(PlainVariables()).stored, files.read_applied("shop")
    assert stored.peers == applied.peers == {"a": PEERS["a"], "b": PEERS["b"]}


def test_the_files_of_0_11_0_are_read_and_their_placement_repeats_without_force() -> None:
    install_samples(SAMPLES_0_11)
    found, applied = files.ProjectFiles(PlainVariables()), files.read_applied("shop")
    data = {"db": DataRecord(["a"], ["shop_data"], [], [])}
    assert applied == Applied("a", {"db": ["a"], "web": ["b"]}, {"default": {"db": 1}}, data)
    assert found.stored == Stored("shop", ["a=db", "b"], ["shop_data"], default_files=True)
    assert (found.own, list(found.notes())) == (["compose.yaml"], [])
    assert plan("", SAMPLE_PROJECT, stored=found.stored, applied=applied).risks == []


def test_a_repeated_placement_of_0_11_0_keeps_its_declaration_and_recreates_no_container() -> None:
    install_samples(SAMPLES_0_11)
    convert("").record_version("shop")
    expected = declaration_and_services(SAMPLES_0_11 / "shop.yaml")
    assert declaration_and_services(host_directory.host_file("shop")) == expected


def test_the_files_of_0_12_0_are_read_and_their_placement_repeats_without_force() -> None:
    install_samples(SAMPLES_0_12)
    found, applied = files.ProjectFiles(PlainVariables()), files.read_applied("shop")
    data, peers = {"db": DataRecord(["a"], [FILES_OF_0_12, "shop_data"], [], [])}, {"a": PEERS["a"], "b": PEERS["b"]}
    assert applied == Applied("a", {"db": ["a"], "web": ["b"]}, {"default": {"db": 1}}, data, "/var/lib/shop", peers)
    assert found.stored == Stored("shop", ["a=db", "b"], [], default_files=True, peers=peers)
    assert (found.own, list(found.notes())) == (["compose.yaml"], [])
    assert plan("", PROJECT_OF_0_12, stored=found.stored, applied=applied, **HOST_OF_0_12).risks == []


def test_a_repeated_placement_of_0_12_0_keeps_its_declaration_and_recreates_no_container() -> None:
    install_samples(SAMPLES_0_12)
    convert("", PROJECT_OF_0_12, **HOST_OF_0_12).record_version("shop")
    expected = declaration_and_services(SAMPLES_0_12 / "shop.yaml")
    assert declaration_and_services(host_directory.host_file("shop")) == expected


def test_the_record_of_a_move_that_0_12_0_has_not_finished_is_read() -> None:
    install_samples(SAMPLES_0_12)
    record = RecordFile(SAMPLES_0_12 / "shop.transfer").load()
    mounts = Storage(Kind.VOLUME, "shop_data", "/data"), Storage(Kind.DIRECTORY, FILES_OF_0_12, "/files")
    container_id = "8be21b561756d7d491c9d8aa9f06aa1877099f095376bd539def08823dabac41"
    assert record == Record(
        command="weave compose-up --send-to other:/var/lib/shop a= b",
        target_peer=PEERS["b"],
        services=("db",),
        mounts=tuple(("db", mount) for mount in mounts),
        containers=(SavedContainer(container_id, "unless-stopped", was_running=True),),
    )
    assert [mount.is_here for _, mount in record.mounts] == [True, False]
    assert not record.is_released(files.read_applied("shop"))


def test_the_keys_of_a_later_version_are_kept_with_their_types() -> None:
    install_samples(SAMPLES_0_10)
    later = "  later:\n    count: 3\n    flag: true\n    text: '4'\n"
    paths = {"x-weave:\n": Path("weave.yaml"), "x-weave-host:\n": host_directory.host_file("shop")}
    for key, path in paths.items():
        path.write_text(path.read_text().replace(key, key + later))
    convert("a")
    assert [later in path.read_text() for path in paths.values()] == [True, True]


def test_the_hosts_file_gives_back_what_was_written_and_shows_compose_no_variable() -> None:
    fields = {"paths": {"/srv/$HOME": HostPath("/srv/$HOME")}}
    project = shop(db=bind("/srv/$$HOME"))
    convert("a", project, **fields)
    expected = plan("a", project, **fields).contents.applied
    assert files.read_applied("shop").data["db"] == replace(expected.data["db"], overruled=[], former_names=[])
    assert "/srv/$$HOME" in host_directory.host_file("shop").read_text()


def test_the_version_of_the_file_is_declared_only_once_it_is_recorded() -> None:
    def declared() -> tuple[str, ...]:
        (declaration,) = DeclarationFiles(host_directory.HOST_DIRECTORY).read()
        return declaration.file, declaration.digest, *declaration.words

    found = convert()
    assert declared() == ("", "", "a=db", "b")
    found.record_version("shop")
    Path("compose.yaml").write_text("services: {}")
    found = convert("a")
    assert declared() == ("compose.yaml", digest_of(b""), "a")
    found.record_version("shop")
    assert declared() == ("compose.yaml", digest_of(b"services: {}"), "a")
    assert files.read_applied("shop").host == "a"


@pytest.mark.parametrize("has_second_name", [False, True])
def test_a_private_env_stays_private(has_second_name: bool) -> None:
    files.ENV.write_text("PASSWORD=secret\n")
    files.ENV.chmod(0o600)
    if has_second_name:
        os.link(files.ENV, "other")
    found = convert()
    assert stat.S_IMODE(files.ENV.stat().st_mode) == 0o600
    assert not has_second_name or "weave.yaml" in Path("other").read_text()
    found.remove("shop")
    assert (files.ENV.read_text(), stat.S_IMODE(files.ENV.stat().st_mode)) == ("PASSWORD=secret\n", 0o600)


def test_an_override_that_is_added_after_a_takeover_is_read() -> None:
    Path("weave.yaml").write_text(OVERRIDE_OF_0_9)
    files.ENV.write_text("COMPOSE_FILE=compose.yaml:weave.yaml\n")
    convert()
    Path("compose.override.yaml").touch()
    assert convert().own == ["compose.yaml", "compose.override.yaml"]


def test_an_override_that_the_users_list_omits_stays_unread_and_is_named() -> None:
    Path("weave.yaml").write_text(OVERRIDE_OF_0_9)
    files.ENV.write_text("COMPOSE_FILE=compose.yaml:weave.yaml\n")
    Path("compose.override.yaml").touch()
    found = convert()
    assert found.own == ["compose.yaml"]
    assert "does not read compose.override.yaml" in "".join(found.notes())


def test_the_advice_to_rename_an_override_loses_no_file_and_breaks_no_list() -> None:
    files.ENV.write_text("COMPOSE_FILE=compose.yaml:compose.override.yml:compose.override.yaml\n")
    for name in ("compose.override.yml", "compose.override.yaml"):
        Path(name).touch()
    (note,) = convert().notes()
    assert "merge it into compose.override.yaml and delete it, change its name in COMPOSE_FILE" in note


@pytest.mark.parametrize(
    "text",
    [
        "x-weave: {placement: a}",
        "x-weave: [a]",
        "x-weave: {project: a}\nnetworks: [a]",
        "{",
        "x-weave: {default_files: perhaps}",
        "x-weave: {peers: [a]}",
        "x-weave: {peers: {a: $B}}",
    ],
)
def test_a_damaged_weave_yaml_is_refused(text: str) -> None:
    Path("weave.yaml").write_text(text)
    with pytest.raises(Failure, match="repair it"):
        convert()


@pytest.mark.parametrize(
    ("text", "expected"),
    [("True", True), ("TRUE", True), ("yes", True), ("'true'", True), ("False", False), ("", False)],
)
def test_a_boolean_in_weave_yaml_may_have_any_spelling_of_yaml(text: str, expected: bool) -> None:
    Path("weave.yaml").write_text(f"x-weave:\n  default_files: {text}\n")
    assert files.ProjectFiles(PlainVariables()).stored.default_files is expected


@pytest.mark.parametrize("key", ["x-weave", '"x-weave"'], ids=["YAML", "JSON"])
@pytest.mark.parametrize("depth", [400, 2000])
def test_a_deeply_nested_key_in_weave_yaml_is_refused(key: str, depth: int) -> None:
    Path("weave.yaml").write_text(f"{{{key}: " + '{"later": ' * depth + "1" + "}" * (depth + 1))
    with pytest.raises(Failure, match="is nested too deeply: repair it"):
        convert()


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
def test_the_files_to_commit_are_named_until_git_tracks_them() -> None:
    subprocess.run(("git", "init", "-q", ".."), check=True)
    assert "commit weave.yaml and compose.override.yml to git" in "".join(convert().notes())
    subprocess.run(("git", "add", "weave.yaml"), check=True)
    assert "commit compose.override.yml to git" in "".join(convert().notes())
    subprocess.run(("git", "add", "compose.override.yml"), check=True)
    assert list(convert().notes()) == []


def test_an_empty_project_name_in_weave_yaml_is_no_name() -> None:
    Path("weave.yaml").write_text("x-weave:\n  project:\n")
    assert files.ProjectFiles(PlainVariables()).stored.project == ""


def test_a_placement_that_the_agent_could_not_read_is_refused() -> None:
    def declaration(count: int) -> Declaration:
        paths = tuple(f"/srv/{'customers/' * 9}{number}" for number in range(count))
        return Declaration("shop", placement=("db a",), claims=(ClaimedService("db", "a", 1, (), True, paths),))

    files.check_size(declaration(600))
    with pytest.raises(Failure, match="too large for the agent"):
        files.check_size(declaration(700))
