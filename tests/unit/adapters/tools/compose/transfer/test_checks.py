"""What both hosts of a transfer decide before a service stops. It moves from `a` to `b`."""

import copy
from dataclasses import dataclass, replace

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.docker.container import DockerContainer, State
from adapters.shared.docker.storage import HostPath, Volume
from adapters.tools.compose.data import Storage
from adapters.tools.compose.engine import parse_image
from adapters.tools.compose.plan import Request, plan_up
from adapters.tools.compose.project import Project
from adapters.tools.compose.risks import Risk
from adapters.tools.compose.situation import Image
from adapters.tools.compose.steps import StopServices
from adapters.tools.compose.transfer.acceptance import Action, Arrival, plan_arrival
from adapters.tools.compose.transfer.checks import Side, identify
from adapters.tools.compose.transfer.comparison import differences, refuse_differences, settings_of
from adapters.tools.compose.transfer.dialogue import target_state
from adapters.tools.compose.transfer.messages import Hello, Offer, Settings
from adapters.tools.compose.transfer.offer import Departure, plan_departure
from adapters.tools.compose.transfer.other_mounts import lacking, unmet_needs, with_other_mounts
from adapters.tools.compose.transfer.steps import CreateStorage, SavePartialCopies, VerifyStorage
from adapters.tools.compose.transfer.stopping import killed
from adapters.tools.compose.transfer.storage import Content, Inspection
from adapters.tools.compose.transfer.unfinished import is_still_needed
from tests.unit.adapters.tools.compose.situations import (
    HOSTS,
    NAMED,
    PATHS,
    after,
    bind,
    container,
    on,
    plan,
    shop,
    situation,
    with_files,
)

A, B, C = HOSTS
FILES = Inspection(Content.DIRECTORY, size_bytes=5_000_000, free_bytes=9_000_000, inode="1")
OTHER_FILES, NOTHING = replace(FILES, inode="2"), Inspection(Content.MISSING, free_bytes=9_000_000)
DB = container("db", volume="shop_data")._replace(image_name="db", image="build1")
SECOND = {"type": "bind", "source": "/srv/db", "target": "/second"}
CONFIGURED = shop(db={"volumes": [NAMED, SECOND | {"read_only": True}]})


@dataclass
class FakeReader:
    inspection: Inspection
    contents: str = "same"

    def inspect(self, _storage: Storage) -> Inspection:
        return self.inspection

    def digest(self, _storage: Storage) -> str:
        return self.contents


def side(hosts: list, project: Project | None, existing: tuple[str, ...], **fields: object) -> Side:
    project = project or shop()
    paths = PATHS | {path: HostPath(path) for path in ("/shop", "/srv/db/wal")}
    known = situation(
        **{"me": hosts[0].name, "hosts": hosts, "images": {"db": Image("build1")}, "paths": paths} | fields
    )
    planned = plan_up(project, known, Request(["b", "a=web"]))
    return Side(project, known, planned, hosts[1], None, known.containers, existing, "x86_64")


def depart(project: Project | None = None, disk: Inspection = FILES, **fields: object) -> Departure:
    source = side([A, B, C], project, ("/srv/db",), **{"containers": [DB]} | fields)
    return plan_departure(source, FakeReader(disk), "the command")


def arrive(
    project: Project | None = None,
    disk: Inspection = NOTHING,
    offer: Offer | None = None,
    settings: Settings | None = None,
    **fields: object,
) -> Arrival:
    target = side([B, A, C], project, (), **fields)
    return plan_arrival(target, FakeReader(disk), offer or depart().offer, settings or Settings(), sets_aside=False)


def settings(project: Project, variables: dict | None = None, disk: Inspection = FILES, **fields: object) -> Settings:
    source = side([A, B, C], project, (), containers=[DB], **fields)
    return settings_of(source, FakeReader(disk), depart(project), variables or {}, {"db": ("layer",)})


def db_with(**fields: object) -> Project:
    return shop(db={"volumes": [NAMED]} | fields)


def with_second(source: str) -> Project:
    return shop(db={"volumes": [NAMED, SECOND, SECOND | {"source": source, "target": "/third"}]})


BACKUP = container("backup", "other", volume="shop_data")
PUBLISHER = container("proxy", "other")._replace(published_ports={"80/tcp": ("5432",)})
REFUSALS = {
    "connected a to itself": lambda: identify(Hello(A.peer, "shop"), "shop", HOSTS),
    "no member of this network": lambda: identify(Hello("stranger", "shop"), "shop", HOSTS),
    "has the project blog, not shop": lambda: identify(Hello(B.peer, "blog"), "shop", HOSTS),
    "moves no data from a to b": lambda: depart(**after("b a=web")),
    "c may have newer data": lambda: depart(**on("c")),
    "does not have the volume shop_data": lambda: depart(disk=NOTHING),
    "also in use by other-backup-1": lambda: depart(containers=[DB, BACKUP]),
    "each have their own data": lambda: depart(containers=[DB, container("db", volume="e" * 64)]),
    "contains the project itself": lambda: depart(with_second("/shop")),
    "/srv/db/wal is nested in the directory /srv/db": lambda: depart(with_second("/srv/db/wal")),
    "nested mount at /srv/db/nas": lambda: depart(disk=replace(FILES, inner_mounts=("/srv/db/nas",))),
    "c may have newer data of db": lambda: arrive(**on("c", state="unreachable")),
    "b already has db": lambda: arrive(containers=[DB]),
    "has the image db:2 here, and db on a": lambda: arrive(shop(db={"volumes": [NAMED], "image": "db:2"})),
    "would not start here": lambda: arrive(Project(shop().config, active=["web"])),
    "mounts no data at /data here": lambda: arrive(shop(db={})),
    "mounts data at /second only here": lambda: arrive(shop(db={"volumes": [NAMED, SECOND]})),
    "/srv/db, which is missing here": lambda: arrive(CONFIGURED, offer=depart(CONFIGURED).offer),
    "port 5432, which other-proxy-1 has": lambda: arrive(
        shop(db={"volumes": [NAMED], "ports": [{"published": "5432"}]}), containers=[PUBLISHER]
    ),
    "is in use by other-backup-1": lambda: arrive(containers=[BACKUP]),
    "has driver options": lambda: arrive(shop(volume={"driver_opts": {"type": "ext4", "device": "/dev/sdb"}})),
    "on a disk that a shares": lambda: arrive(shop(db=bind("/srv/db")), FILES),
    "5.0 MB are needed, and 4.0 MB are free": lambda: arrive(disk=replace(NOTHING, free_bytes=4_000_000)),
}


@pytest.mark.parametrize("message", REFUSALS)
def test_a_move_that_cannot_work_is_refused(message: str) -> None:
    with pytest.raises(Failure, match=message):
        REFUSALS[message]()


def test_nothing_is_copied_from_or_into_a_bare_mount_point() -> None:
    absent = {"absent_disks": {"/var/lib/docker": ["/var/lib/docker"]}}
    for end in (depart, arrive):
        with pytest.raises(Failure, match="which is not mounted"):
            end(**absent)


def test_existing_files_are_refused() -> None:
    with pytest.raises(Failure, match="add --set-aside"):
        arrive(disk=OTHER_FILES)


def test_the_targets_own_files_decide_where_data_goes() -> None:
    (slot,) = arrive(shop(db=bind("/srv/media"))).slots
    assert (slot.storage.source, slot.action) == ("/srv/media", Action.CREATE)


def test_another_build_or_architecture_only_gets_a_warning() -> None:
    assert arrive(shop(db={"volumes": [NAMED], "image": "docker.io/library/db:latest"})).warnings == []
    offer = replace(depart().offer, architecture="aarch64")
    architecture, build = arrive(offer=offer, images={"db": Image("build2")}).warnings
    assert "a has aarch64" in architecture
    assert "another build" in build


@pytest.mark.parametrize(("layers", "warnings"), [(("layer",), 0), (("another",), 1)])
def test_one_image_may_have_another_id_in_dockers_other_store(layers: tuple[str, ...], warnings: int) -> None:
    assert len(arrive(settings=settings(shop()), images={"db": Image("build2", (), layers)}).warnings) == warnings


def test_an_images_volume_has_the_path_at_which_docker_mounts_it() -> None:
    image = parse_image({"Id": "1", "Config": {"Volumes": {"/data/": {}}}, "RootFS": {"Layers": ["layer"]}})
    assert image == Image("1", ("/data",), ("layer",))


@pytest.mark.parametrize(
    ("source", "target", "names"),
    [
        ({}, {"command": ["secret"]}, "command"),
        ({"command": ["a", "b"]}, {"command": ["a b"]}, "command"),
        ({"entrypoint": None}, {"entrypoint": []}, "entrypoint"),
        ({"environment": {"A": "secret", "B": "1"}}, {"environment": {"A": "", "B": "1"}}, "variable A"),
        ({"environment": {"A": "secret"}}, {"environment": {"B": "secret"}}, "variable A, variable B"),
        ({"command": None, "environment": {"A": None}}, {}, ""),
        ({"environment": {"COMPOSE_FILE": "compose.yaml:weave.yaml"}}, {}, ""),
        ({"ports": [{"published": "80"}]}, {"ports": [{"published": "81", "host_ip": "::1"}], **bind("/srv/db")}, ""),
    ],
)
def test_other_settings_are_named_without_their_values(source: dict, target: dict, names: str) -> None:
    sent = settings(db_with(**source))
    text = "".join(differences(db_with(**target), sent, {}, "b"))
    assert text.partition("(")[2].partition(")")[0] == names
    assert "secret" not in f"{sent} {text}"


@pytest.mark.parametrize(
    ("in_env_file", "on_target", "is_lacking"),
    [
        ("", "", True),
        ("default", "", True),
        ("default", "default", True),
        ("", "own", False),
        ("default", "own", False),
    ],
)
def test_the_target_needs_each_variable_of_the_shell(in_env_file: str, on_target: str, is_lacking: bool) -> None:
    reasons = differences(shop(), settings(shop(), {"DATA": in_env_file}), {"DATA": on_target}, "b")
    assert ["takes DATA from your shell" in reason for reason in reasons] == [True] * is_lacking


@pytest.mark.parametrize("risks", [[], [Risk("web would lose its data")]])
def test_force_overrides_differences_and_is_advised_only_if_it_overrides_nothing_else(risks: list[Risk]) -> None:
    planned = replace(plan("a"), risks=risks)
    refuse_differences(["db differs"], planned, Request(is_forced=True))
    with pytest.raises(Failure, match="db differs") as refusal:
        refuse_differences(["db differs"], planned, Request())
    assert ("--force" in str(refusal.value)) == (not risks)


LIBRARY = db_with(volumes=[NAMED, SECOND | {"source": "/srv/media", "read_only": True}])
READS_SENT_VOLUME = db_with(volumes=[NAMED, NAMED | {"target": "/second", "read_only": True}])


ON_NAS = db_with(volumes=[NAMED, SECOND | {"source": "/mnt/nas", "read_only": True}])
HAS_LIBRARY = with_files("/srv/media")
WRITER = container("downloader", "other", path="/srv/media")


def negotiate(source: Side, target: Side, disk: Inspection = FILES) -> tuple[Offer, Settings, str]:
    """Return the final offer, the source's settings, and the target's risks."""
    departure = plan_departure(source, FakeReader(disk), "the command")
    sent = settings_of(source, FakeReader(disk), departure, {}, {})
    wanted = lacking(target, FakeReader(NOTHING), sent)
    departure, others = with_other_mounts(source, FakeReader(disk), departure, wanted)
    assert len(departure.storage) == len(departure.offer.storage)
    return departure.offer, sent, "\n".join(risk.text for risk in unmet_needs(target, sent, wanted, others))


def source_of(project: Project, *others: DockerContainer, **fields: object) -> Side:
    return side([A, B, C], project, ("/srv/media",), **{"containers": [DB, *others]} | fields)


def target_of(project: Project, **fields: object) -> Side:
    return side([B, A, C], project, (), **fields)


@pytest.mark.parametrize(
    ("source", "target", "is_copied", "risk"),
    [
        (source_of(LIBRARY, **HAS_LIBRARY), target_of(LIBRARY), True, ""),
        (source_of(LIBRARY, **HAS_LIBRARY), target_of(LIBRARY, **HAS_LIBRARY), False, ""),
        (source_of(LIBRARY, **HAS_LIBRARY), target_of(ON_NAS), False, ""),
        (source_of(LIBRARY), target_of(LIBRARY), False, ""),
        (source_of(LIBRARY, **HAS_LIBRARY), target_of(shop()), False, "b mounts nothing there"),
        (source_of(LIBRARY, WRITER, **HAS_LIBRARY), target_of(LIBRARY), False, "which a cannot send"),
        (source_of(ON_NAS), target_of(ON_NAS), False, ""),
        (source_of(ON_NAS), target_of(LIBRARY, **HAS_LIBRARY), False, "network share at /second on a, but not on b"),
    ],
)
def test_a_read_only_mount_is_copied_if_the_target_lacks_it(
    source: Side, target: Side, is_copied: bool, risk: str
) -> None:
    offer, _, risks = negotiate(source, target)
    assert [it.name for it in offer.storage[1:]] == ["directory /srv/media"] * is_copied
    assert risk in risks
    assert bool(risks) == bool(risk)


def test_a_read_only_volume_is_copied_unless_it_is_also_data() -> None:
    config = copy.deepcopy(READS_SENT_VOLUME.config)
    config["services"]["db"]["volumes"][1]["source"] = "films"
    config["volumes"]["films"] = {"name": "films"}
    volumes = {name: Volume(name) for name in ("shop_data", "films")}
    for project, expected in ((Project(config), ["volume films"]), (READS_SENT_VOLUME, [])):
        offer, _, risks = negotiate(source_of(project, volumes=volumes), target_of(project))
        assert ([it.name for it in offer.storage[1:]], risks) == (expected, "")


@pytest.mark.parametrize(("mere_parents", "is_refused"), [(["/srv/db"], False), ([], True)])
def test_a_read_only_parent_of_the_data_must_have_no_further_files(mere_parents: list[str], is_refused: bool) -> None:
    project = db_with(volumes=[SECOND | {"read_only": True}, SECOND | {"source": "/srv/db/wal", "target": "/data"}])
    paths = PATHS | {path: HostPath(path, has_files=True) for path in ("/srv/db", "/srv/db/wal")}
    source = source_of(
        project, containers=[container("db", path="/srv/db/wal")], paths=paths, mere_parents=mere_parents
    )
    assert ("which a cannot send" in negotiate(source, target_of(project))[2]) is is_refused


def test_a_read_only_copy_counts_as_partial_until_it_is_verified() -> None:
    target = target_of(LIBRARY)
    offer, sent, _ = negotiate(source_of(LIBRARY, **HAS_LIBRARY), target)
    arrival = plan_arrival(target, FakeReader(replace(NOTHING, free_bytes=10**8)), offer, sent, sets_aside=False)
    pending = [it.step for it in target_state(target, arrival, ".old").pending]
    relevant = (SavePartialCopies, CreateStorage, VerifyStorage)
    first, *_, verify, last = (step for step in pending if isinstance(step, relevant))
    assert (first, type(verify), last) == (SavePartialCopies(["/srv/media"]), VerifyStorage, SavePartialCopies([]))

    interrupted = replace(target_of(LIBRARY, **HAS_LIBRARY), partial_copies=["/srv/media"])
    assert negotiate(source_of(LIBRARY, **HAS_LIBRARY), interrupted)[0] == offer


def test_data_is_not_put_into_a_read_only_mount() -> None:
    with pytest.raises(Failure, match="mounts no data at /data here"):
        arrive(shop(db={"volumes": [NAMED | {"read_only": True}]}))


@pytest.mark.parametrize("path", ["/srv/media", "/mnt/nas"])
def test_a_service_without_data_moves_with_its_other_files(path: str) -> None:
    project = shop(db=bind(path, read_only=True))
    departure = depart(project, containers=[container("db")], **HAS_LIBRARY)
    assert (departure.offer.names, departure.storage) == (("db",), [])


@pytest.mark.parametrize(
    ("path", "is_named"),
    [
        *((path, True) for path in ("/var/lib/docker/volumes", "/var/lib/docker/volumes/shop_data/_data/base")),
        *((path, False) for path in ("/", "/var/lib/docker", "/var/log", "/var/lib/docker/volumes/other")),
    ],
)
def test_a_reader_of_another_project_must_not_stay_with_the_abandoned_copy(path: str, is_named: bool) -> None:
    risks = depart(containers=[DB, container("backup", "other", path=path, is_running=False)]).risks
    assert ["other-backup-1 would keep reading" in risk.text for risk in risks] == [True] * is_named


def test_the_image_that_has_written_the_data_counts_after_an_edit() -> None:
    assert depart(shop(db={"volumes": [NAMED], "image": "db:2"})).offer.services[0].image == "db"


@pytest.mark.parametrize(("grace_period_s", "timeout_s"), [(None, 60), (0, 0), (5, 5), (300, 300)])
def test_a_service_with_data_gets_a_minute_unless_it_sets_its_own_time(grace_period_s: int, timeout_s: int) -> None:
    assert depart(containers=[DB._replace(stop_timeout_s=grace_period_s)]).stops == [StopServices(["db"], timeout_s)]


def test_a_sidecar_stops_first_and_gets_the_usual_time() -> None:
    project = shop(sidecar={"pid": "service:db", "depends_on": {"db": {"condition": "service_started"}}})
    assert depart(project).stops == [StopServices(["sidecar"], 10), StopServices(["db"], 60)]


@pytest.mark.parametrize(
    ("was_running", "status", "stop_signal", "is_named"),
    [(True, 137, "", True), (True, 143, "", False), (False, 137, "", False), (True, 137, "SIGKILL", False)],
)
def test_only_a_container_that_the_move_had_to_kill_is_named(
    was_running: bool, status: int, stop_signal: str, is_named: bool
) -> None:
    record = depart(containers=[DB._replace(state=State(is_running=was_running))]).record
    stopped = DB._replace(state=State(exit_code=status), stop_signal=stop_signal)
    assert killed(record, [stopped]) == ["shop-db-1"] * is_named


def test_a_detached_anonymous_volume_is_named_and_the_rest_is_sent() -> None:
    project = shop(db={"volumes": [NAMED, {"type": "volume", "target": "/cache"}]})
    departure = depart(project, containers=[], **after("a", project))
    assert [storage.source for storage in departure.storage] == ["shop_data"]
    assert "/cache is not copied" in departure.warnings[0]
    assert arrive(project, offer=departure.offer).wanted == (0,)


@pytest.mark.parametrize(
    ("before", "words", "state", "is_needed"),
    [
        ("b a=", "b a=", "stopped", True),
        ("b a=", "b a=", "ready", False),
        ("b a=", "a", "stopped", False),
        ("a", "a", "stopped", False),
    ],
)
def test_a_record_stays_while_the_service_may_run_nowhere(before: str, words: str, state: str, is_needed: bool) -> None:
    fields = after(before) | on("b", state=state, peer=B.peer)
    assert is_still_needed(depart().record, plan(words, **fields), situation(**fields)) is is_needed
