"""Tests the script that a reset leaves for a placed project, with programs that record their calls.

`tests/docker/versions/test_uninstall.py` runs it with Docker.
"""

import subprocess
from pathlib import Path

import pytest

from adapters.shared import declaration_line
from adapters.tools.compose import files, host_directory, stranded_projects
from adapters.tools.compose.config import to_yaml
from adapters.tools.compose.stored import APPLIED_KEY, Applied, applied_fields
from core.containers.description import Declaration
from tests.unit.adapters.tools.compose.journals import write_journal

DOCKER = """echo "$*" >>"$(dirname "$0")/calls"
case $* in
    *"version --short") echo 2.40.0 ;;
    *--format=json) echo '{"name": "shop", "services": {"db": {"networks": {"proxy": null}}}, "networks":
        {"proxy": {"name": "80", "external": true}, "unused": {"name": "81", "external": true}}}' ;;
    "network ls"*=shop*) echo shop_default ;;
    *"config --services") printf 'db\\nweb\\n' ;;
    ps*weave.namespace*) echo prod ;;
    ps*) cat "$(dirname "$0")/running" 2>/dev/null || : ;;
    *Driver*shop_default) echo weavenet ;;
    "network inspect 80") exit 1 ;;
esac"""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for module in (files, host_directory):
        monkeypatch.setattr(module, "HOST_DIRECTORY", tmp_path)
    for name in ("WEAVE_DATA_DIR", "WEAVE_RUNTIME_DIR"):
        monkeypatch.setenv(name, str(tmp_path))
    write_journal(tmp_path)
    directory = tmp_path / "anna's shop"
    directory.mkdir()
    applied = Applied("home", {"db": ["home"]}, {}, {}, str(directory))
    (tmp_path / "shop.yaml").write_text(
        declaration_line.encode(Declaration("shop", external_networks=("80",)))
        + to_yaml({APPLIED_KEY: applied_fields(applied)})
    )
    (directory / ".env").write_text(f"WORD=secret\nCOMPOSE_FILE=compose.yaml:weave.yaml:{tmp_path}/shop.yaml\n")
    return directory


def install_programs(directory: Path, *, is_agent_running: bool) -> None:
    for name, body in (("weave", f"exit {int(not is_agent_running)}"), ("docker", DOCKER)):
        (directory / name).write_text(f"#!/bin/sh\n{body}\n")
        (directory / name).chmod(0o755)


def run_script(directory: Path, *args: str, is_agent_running: bool) -> int:
    install_programs(directory, is_agent_running=is_agent_running)
    return subprocess.run(("sh", directory / "shop.sh", *args), env={"PATH": f"{directory}:/usr/bin:/bin"}).returncode


def changes(directory: Path) -> list[str]:
    calls = (directory / "calls").read_text().splitlines()
    return [call for call in calls if not {"inspect", "config", "ps", "ls", "version"} & set(call.split())]


def test_the_script_keeps_the_hosts_file_and_is_offered_until_it_has_run(
    project: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    stranded_projects.leave_scripts()
    message = capsys.readouterr().err
    assert "cannot start without weavenet: shop." in message
    assert f"\n  sh {tmp_path}/shop.sh\n" in message
    assert run_script(tmp_path, is_agent_running=False) == 0
    assert (project / ".env").read_text() == f"WORD=secret\nCOMPOSE_FILE=compose.yaml:{tmp_path}/shop.yaml\n"
    assert changes(tmp_path) == [
        "compose --project-name shop stop",
        "network rm shop_default",
        "network create 80",
        "compose --project-name shop up --detach --force-recreate",
    ]
    stranded_projects.leave_scripts()
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("has_docker", [True, False])
def test_compose_lists_the_external_networks_that_the_file_of_an_earlier_release_lacks(
    project: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], has_docker: bool
) -> None:
    file = tmp_path / "shop.yaml"
    file.write_text(file.read_text().replace(', "external_networks": ["80"]', ""))
    if has_docker:
        install_programs(tmp_path, is_agent_running=False)
    (tmp_path / "dirname").symlink_to("/usr/bin/dirname")
    monkeypatch.setenv("PATH", str(tmp_path))
    stranded_projects.leave_scripts()
    assert ("if shop has external networks" in capsys.readouterr().err) != has_docker
    assert run_script(tmp_path, is_agent_running=False) == 0
    networks = [call for call in changes(tmp_path) if call.startswith("network")]
    assert networks == ["network rm shop_default", *["network create 80"] * has_docker]


def test_the_script_restarts_a_running_service_of_a_profile(project: Path, tmp_path: Path) -> None:
    (tmp_path / "running").write_text("db\nadmin\nadmin\n")
    stranded_projects.leave_scripts()
    assert run_script(tmp_path, is_agent_running=False) == 0
    assert changes(tmp_path)[-2:] == [
        "compose --project-name shop up --detach --force-recreate",
        "compose --project-name shop up --detach --force-recreate --no-deps admin",
    ]


@pytest.mark.parametrize("is_cycle", [False, True])
def test_the_script_first_runs_that_of_the_project_whose_network_it_needs(
    project: Path, tmp_path: Path, is_cycle: bool
) -> None:
    (tmp_path / "web.yaml").write_text(declaration_line.encode(Declaration("web", networks=("80",))))
    stranded_projects.leave_scripts()
    (tmp_path / "web.sh").write_text(f"sh {tmp_path}/shop.sh" if is_cycle else "docker start web")
    assert run_script(tmp_path, is_agent_running=False) == int(is_cycle)
    last = ["start web", "network create 80", "compose --project-name shop up --detach --force-recreate"]
    assert (changes(tmp_path)[-3:] == last) != is_cycle


@pytest.mark.parametrize("is_agent_running", [True, False], ids=["launched again", "no longer placed"])
def test_an_outdated_script_changes_nothing(project: Path, tmp_path: Path, is_agent_running: bool) -> None:
    stranded_projects.leave_scripts()
    if not is_agent_running:
        (project / ".env").write_text("WORD=secret\n")
    before = (project / ".env").read_text()
    assert run_script(tmp_path, is_agent_running=is_agent_running) == 1
    assert (project / ".env").read_text() == before
    assert not (tmp_path / "calls").exists()


@pytest.mark.parametrize("policy", ["shop/db", "prod/db", "/everywhere", None])
def test_the_script_needs_force_if_a_policy_may_have_closed_ports(
    project: Path, tmp_path: Path, capfd: pytest.CaptureFixture[str], policy: str | None
) -> None:
    if policy is None:
        (tmp_path / "journal.db").unlink()
    else:
        write_journal(tmp_path, policy, "blog/db")
    stranded_projects.leave_scripts()
    before = (project / ".env").read_text()
    assert run_script(tmp_path, is_agent_running=False) == 1
    assert f"would open: {(policy or 'unknown').lstrip('/')}." in capfd.readouterr().err
    assert (changes(tmp_path), (project / ".env").read_text()) == ([], before)
    assert run_script(tmp_path, "--force", is_agent_running=False) == 0


@pytest.mark.parametrize(("removed", "status"), [("shop/db", 0), ("", 1)])
def test_removing_the_package_keeps_what_the_reset_knew(
    project: Path, tmp_path: Path, removed: str, status: int
) -> None:
    write_journal(tmp_path, "shop/db", "shop/", "blog/db", removed=removed)
    stranded_projects.leave_scripts()
    (tmp_path / "journal.db").unlink()
    stranded_projects.leave_scripts()
    assert run_script(tmp_path, is_agent_running=False) == status


def test_a_script_that_cannot_be_written_does_not_stop_the_reset(
    project: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "shop.sh").mkdir()
    stranded_projects.leave_scripts()
    assert "see 'Remove a placement without weavenet'" in capsys.readouterr().err


def test_the_preview_reads_only_the_projects_that_it_names(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    text = (project.parent / "shop.yaml").read_text()
    for number in range(999):
        (project.parent / f"shop{number}.yaml").write_text(text)
    read: set[str] = set()
    read_applied = files.read_applied
    monkeypatch.setattr(files, "read_applied", lambda name: read.add(name) or read_applied(name))
    lines = stranded_projects.preview().splitlines()
    assert (lines[1], lines[-1]) == (f"    shop in {project}", "    and up to 950 more")
    assert len(read) == len(lines[1:-1]) == 50
