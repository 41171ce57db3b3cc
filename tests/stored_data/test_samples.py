"""Today's code opens what each release has stored, and finds what that release itself reported.

`freeze.py` describes the hosts of a sample. An expectation is either the release's output, or follows from the commands
there. All passwords, tokens and keys in the samples are throwaway test values.
"""

import io
import json
import re
import shutil
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.agent.http import history_text
from adapters.agent.http.report import report
from adapters.agent.http.status_text import dns_text
from adapters.agent.storage.journal import HISTORY_FILE
from adapters.tools.compose import files as project_files
from core.events import ListInvitations
from core.health.drop_counters import Counters
from core.version import VERSION
from core.views.claims import claim_items
from core.views.hosts import projects
from sim.recording import replay_recording
from tests.stored_data import summary
from tests.stored_data.rebooted_host import RebootedHost, change_root, decide_start, stretched
from tests.stored_data.releases import COMMITS, has, numbers
from tests.stored_data.sample import HOSTS, PASSWORD, PROJECT, RECORDING, SAMPLES, reported, unpack

PLACEMENT = {"cache": ["host1"], "db": ["host2"], "web": ["host1"]}
STORAGE = {"cache": ["shop_cached"], "db": ["shop_orders"]}
VOLUMES = {"host1": STORAGE["cache"], "host2": STORAGE["db"]}
EVENT_TAG = b"\x92\xa4Told"
"""The MessagePack with which each event of a recording begins."""
SETTLE_S = 120
"""Long enough for a host to stop waiting for its peers, and to try every address that it knows."""

every_release = pytest.mark.parametrize("version", COMMITS)
every_host = pytest.mark.parametrize("name", HOSTS)


def releases_with(feature: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("version", [version for version in COMMITS if has(version, feature)])


@pytest.fixture(scope="module")
def originals(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("samples")


@pytest.fixture
def root(version: str, name: str, originals: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A copy of one host's files, which the product takes for the root directory."""
    if not (originals / version).exists():
        (originals / version).mkdir()
        unpack(version, originals / version)
    shutil.copytree(originals / version / name, tmp_path / name, symlinks=True)
    change_root(tmp_path / name, monkeypatch)
    return tmp_path / name


@pytest.fixture
def host(version: str, name: str, root: Path, monkeypatch: pytest.MonkeyPatch) -> RebootedHost:
    host = RebootedHost(root, decide_start(root, monkeypatch), reported(version, name)["time"])
    host.read_project_files(VOLUMES.get(name, []))
    host.run_for(SETTLE_S)
    return host


def test_every_release_has_a_sample() -> None:
    expected = sorted(f"{version}{suffix}" for version in COMMITS for suffix in (".json", ".tar.xz"))
    assert sorted(file.name for file in SAMPLES.iterdir()) == expected


def test_no_release_before_this_version_is_missing() -> None:
    versions = sorted({*map(numbers, COMMITS), numbers(VERSION)})
    for (major, minor, patch), following in pairwise(versions):
        successors = ((major, minor, patch + 1), (major, minor + 1, 0), (major + 1, 0, 0))
        assert following in successors, f"freeze the release before {following}: see tests/stored_data/freeze.py"


@every_release
@every_host
def test_a_host_keeps_its_state(version: str, name: str, host: RebootedHost) -> None:
    expected, status = reported(version, name), host.replica.describe(host.now)
    assert host.warnings == []
    document = report(status, Counters())
    actual = summary.of_report(document)
    assert actual == {key: expected[key] for key in actual}

    records = {" ".join(line.split()[:2]) for line in dns_text(status).splitlines()}
    assert [record for record in expected["dns"] if record not in records] == []

    # host3 is separated from the others, so nobody may connect across.
    dialled = {f"host{target.partition(':')[0].rpartition('.')[2]}" for target in host.dialled}
    assert sorted(dialled - {"host4"}) == expected["connected"]

    if has(version, "lock"):
        assert status.membership is not None
        assert status.membership.is_locked
        nicknames = {peer["Name"]: peer["NickName"] for peer in document["Router"]["Peers"]}
        members = {nicknames[member.peer]: member.is_member for member in status.membership.members}
        assert members == {"host1": True, "host2": True, "host3": True, "host4": False}
        assert summary.invitations(host.execute(ListInvitations())) == expected["invitations"] != []


@every_release
@every_host
def test_a_host_keeps_its_options_and_key(version: str, name: str, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    key = (root / "etc/weave/launch.key").read_bytes() if has(version, "join token") else stretched(PASSWORD)
    start = decide_start(root, monkeypatch)
    assert (start.key, start.settings.config.mtu, start.alarms) == (key, 1300, ())

    # `weave stop` deletes the unit's files. The data directory must then keep the host encrypted.
    if has(version, "saved configuration") or (has(version, "join token") and name == "host1"):
        shutil.rmtree(root / "etc/weave")
        start = decide_start(root, monkeypatch)
        assert (start.key, start.requires_encryption) == (key, True)
        assert start.settings.config.mtu == 1300 or not has(version, "saved configuration")


@every_release
@pytest.mark.parametrize("name", ["host1"])
def test_the_history_has_the_reported_state(version: str, name: str, root: Path, host: RebootedHost) -> None:
    expected, history = reported(version, name), root / "var/lib/weave" / HISTORY_FILE
    past = json.loads(
        history_text.at(host.replica.config, history, host.now.wall_ms, str(expected["time"]), "report", "")
    )
    actual = {**summary.of_report(past), "dns": summary.dns_records(past)}
    # `weave at` does not show policies.
    del actual["policies"]
    assert actual == {key: expected[key] for key in actual}


@releases_with("compose-up")
@pytest.mark.parametrize("name", ["host1", "host2"])
def test_a_host_knows_where_the_data_of_each_service_is(version: str, name: str, host: RebootedHost) -> None:
    """The other host is down, so only its old facts show that it has data."""
    expected, facts = reported(version, name), host.replica.facts
    assert summary.projects(projects(host.replica.describe(host.now), facts)) == expected["projects"]
    if has(version, "claims"):
        assert summary.claims(claim_items(facts)) == expected["claims"] != []
    elif has(version, "published placement"):
        # Only a host's own file names its volumes.
        assert summary.claims(claim_items(facts)) == [
            " ".join((f"shop/{service} on", *PLACEMENT[service], *(volumes if name in PLACEMENT[service] else ())))
            for service, volumes in STORAGE.items()
        ]


@releases_with("compose-override")
@pytest.mark.parametrize("name", ["host1", "host2"])
def test_compose_up_reads_the_files_of_a_project(
    version: str, name: str, root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(root / PROJECT)
    monkeypatch.setenv("PWD", str(root / PROJECT))
    Path(".env").write_text(Path(".env").read_text().replace("/var/lib/", f"{root}/var/lib/"))
    listed = Path(".env").read_text().strip().removeprefix("COMPOSE_FILE=")
    files = project_files.ProjectFiles(SimpleNamespace(variables=lambda *_: [listed, ""]))
    assert files.own == ["compose.yaml"]
    assert files.stored_networks["default"]["driver"] == "weavenet"
    if not has(version, "compose-up"):
        assert files.is_replaced("local.yaml")
        return
    assert (files.stored.project, list(files.stored.placement)) == ("shop", ["host1=web,cache", "host2=db"])
    applied = project_files.read_applied("shop")
    assert applied is not None
    assert (applied.host, applied.placement) == (name, PLACEMENT)
    if has(version, "published placement"):
        data = {service: (record.hosts, record.storage) for service, record in applied.data.items()}
        assert data == {service: (PLACEMENT[service], volumes) for service, volumes in STORAGE.items()}


@every_release
@pytest.mark.parametrize("name", ["host1"])
def test_a_recording_prints_all_its_events(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    out = io.StringIO()
    replay_recording(root / RECORDING, None, out)
    assert capsys.readouterr().err == ""
    assert re.findall(".*unknown to this version.*", out.getvalue()) == []
    printed = re.findall(r"(?m)^ *\d+\.\d+ s  \S", out.getvalue())
    assert len(printed) == (root / RECORDING).read_bytes().count(EVENT_TAG) > 0
