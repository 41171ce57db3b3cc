"""Names the placed projects that lose their networks with weavenet, and leaves a script that runs each without it.

`weave reset` calls this, and the removal of the Debian package runs it with `python -m`. A script needs only Docker, so
it still works after the package is gone. It keeps the host's part of the placement, so that Compose never starts the
service of another host here, without its data. Like `--undo`, it needs `--force` if policies may have closed its ports.
"""

import contextlib
import re
import shlex
from collections.abc import Mapping, Sequence
from itertools import islice
from pathlib import Path

from adapters.shared import declaration_line
from adapters.shared.atomic_file import atomic_write
from adapters.shared.command_line import Failure, print_stderr, warn
from adapters.shared.docker.networks import NAMED_DRIVER
from adapters.tools.compose import host_directory
from adapters.tools.compose.stored_policies import stored_policies
from core.containers.description import Declaration
lazy from adapters.tools.compose import files
lazy from adapters.tools.compose.declaration import external_networks
lazy from adapters.tools.compose.engine import Compose
lazy from adapters.tools.compose.survey import read_project

PREVIEWED_MAX = 50
"""The projects that a preview names. It parses a YAML file for each, which takes milliseconds."""
READABLE = 0o644
UNKNOWN = "unknown"
"""Stands for the policies if the journal cannot be read. Like a cluster-wide one, it may select any project."""
SCRIPT = r"""
set -eu
fail() { echo "$project: $1" >&2; exit 1; }
if weave status >/dev/null 2>&1; then
    fail "weavenet is running again, so nothing was changed; run 'weave compose-up' in the project's directory"
fi
cd "$directory"
settings=$(cat .env) || fail "the project is not placed in $PWD"

refuse_lost_policies() {
    namespaces=$(docker ps --all --filter "label=com.docker.compose.project=$project" \
        --format '{{.Label "weave.namespace"}}')
    lost=
    for policy in $policies; do
        case $policy in
            */*) case " $project $(printf '%s ' $namespaces)" in *" ${policy%%/*} "*) ;; *) continue ;; esac ;;
        esac
        lost="$lost $policy"
    done
    [ -z "$lost" ] || fail "these policies no longer apply, so ports that they closed would open:$lost.
First publish only the ports that may be reached without them. Then run: sh $0 --force"
}

case $settings in
    *weave.yaml?"$host_file"*)
        [ "${1:-}" = --force ] || refuse_lost_policies
        # Drop the file that selects weavenet's driver from COMPOSE_FILE. The copy keeps the owner and mode of .env.
        file=$(realpath .env)
        cp -p "$file" "$file.weave-tmp"
        before=${settings%weave.yaml?"$host_file"*} after=${settings##*weave.yaml?"$host_file"}
        printf '%s\n' "$before$host_file$after" >"$file.weave-tmp"
        mv "$file.weave-tmp" "$file" ;;
    *"$host_file"*) ;;
    *) fail "$PWD/.env does not list $host_file, so the project is not placed in this directory" ;;
esac
unset COMPOSE_FILE
compose() { docker compose --project-name "$project" "$@"; }
enabled=$(compose config --services)
running=$(docker ps --filter "label=com.docker.compose.project=$project" \
    --filter label=com.docker.compose.oneoff=False --format '{{.Label "com.docker.compose.service"}}')
compose stop

exists() { docker network inspect "$1" >/dev/null 2>&1; }

remove_if_ours() {
    [ "$(docker network inspect --format '{{.Driver}}' "$1" 2>/dev/null)" = "$driver" ] || return 0
    echo "removing the network $1; Docker may wait a minute for the missing plugin" >&2
    for container in $(docker network inspect --format '{{range .Containers}}{{.Name}} {{end}}' "$1"); do
        docker network disconnect --force "$1" "$container"
    done
    # Without the plugin, Docker may report an error although it has dropped the network.
    docker network rm "$1" || ! exists "$1"
}

# Only the project that defines a network knows its options.
restart_owner() {
    waiting="${WEAVE_WAITING_PROJECTS:-} $project"
    case "$waiting " in
        *" $2 "*) fail "$2 and this project need each other's networks; create $1, then run this script again" ;;
    esac
    WEAVE_WAITING_PROJECTS="$waiting $2" sh "${host_file%/*}/$2.sh" </dev/null ||
        fail "it stays stopped, because it needs the network $1 of $2; fix that project, then run this script again"
}

create_if_missing() {
    if exists "$1"; then return 0; fi
    for entry in $network_owners; do
        if [ "${entry%%=*}" = "$1" ]; then restart_owner "$1" "${entry#*=}"; fi
    done
    exists "$1" || docker network create "$1"
}

created=$(docker network ls --filter "label=com.docker.compose.project=$project" --format '{{.Name}}')
for name in $created $external_networks; do remove_if_ours "$name"; done
for name in $external_networks; do create_if_missing "$name"; done
compose up --detach --force-recreate

# `stop` also covers the services of inactive profiles, but `up` does not.
restarted=" $(printf '%s ' $enabled)"
for service in $running; do
    case $restarted in *" $service "*) continue ;; esac
    restarted="$restarted$service "
    compose up --detach --force-recreate --no-deps "$service" || echo "$project: $service stays stopped" >&2
done
"""
"""It follows the assignments of `_script`. Unlike `down`, recreating a container keeps its anonymous volumes."""


def placed_projects() -> list[str]:
    """Return the names of the projects that are placed on this host, except those whose script has run."""
    return [name for name in _stored_projects() if not _has_script_run(name)]


def preview() -> str:
    """Return the lines that `weave reset` prints before it changes anything; empty without a placed project."""
    stored = iter(_stored_projects())
    shown = islice((name for name in stored if not _has_script_run(name)), PREVIEWED_MAX)
    lines = [f"    {project} in {_directory_of(project) or 'an unknown directory'}\n" for project in shown]
    if unread := len(list(stored)):
        lines.append(f"    and up to {unread} more\n")
    if not lines:
        return ""
    return "".join(
        (
            "  Placed projects, which then cannot start until you run the script that the reset leaves for each:\n",
            *lines,
        )
    )


def leave_scripts() -> None:
    """Write the script of each placed project, and print how to run it. Never fails."""
    projects = placed_projects()
    if not projects:
        return
    warn(
        f"these Compose projects are placed on this host, and cannot start without weavenet: {', '.join(projects)}. "
        "To restart this host's services on Docker's own networks, with their data but without the other hosts, run:"
    )
    owners = {network: project for project in projects for network in _declaration_of(project).networks}
    policies = stored_policies()
    for project in projects:
        path, directory = _script_file(project), _directory_of(project)
        try:
            # After a reset, only its script knows the policies.
            if policies is not None or not path.is_file():
                script = _script(project, directory, owners, [UNKNOWN] if policies is None else policies)
                atomic_write(path, script.encode(errors="surrogateescape"), READABLE)
        except OSError as error:
            advice = "see 'Remove a placement without weavenet' in the manual"
            warn(f"cannot write {path}: {error.strerror}; for {project}, {advice}")
        else:
            where = "" if directory else f"  # in the directory of {project}"
            print_stderr(f"  sh {shlex.quote(str(path))}{where}")
    print_stderr(
        f"Keep {host_directory.HOST_DIRECTORY}, whose placements keep other hosts' services from starting here."
    )


def _script(project: str, directory: str, network_owners: Mapping[str, str], policies: Sequence[str]) -> str:
    variables = {
        "project": project,
        "directory": directory or ".",
        "host_file": str(host_directory.host_file(project)),
        "driver": NAMED_DRIVER,
        "external_networks": " ".join(_external_networks_of(project, directory)),
        "network_owners": " ".join(f"{network}={owner}" for network, owner in network_owners.items()),
        "policies": " ".join(policies),
    }
    assignments = "".join(f"{name}={shlex.quote(value)}\n" for name, value in variables.items())
    return f"#!/bin/sh\n# Restarts this host's services of a project on Docker's own networks.\n{assignments}{SCRIPT}"


def _script_file(project: str) -> Path:
    return host_directory.host_file(project).with_suffix(".sh")


def _stored_projects() -> list[str]:
    return sorted(path.stem for path in host_directory.HOST_DIRECTORY.glob("*.yaml"))


def _has_script_run(project: str) -> bool:
    """Return whether the project's `.env` lists the host's file without the file that selects our driver."""
    if not (directory := _directory_of(project)):
        return False
    try:
        text = Path(directory, ".env").read_text(errors="replace")
    except OSError:
        return False
    host_file = re.escape(str(host_directory.host_file(project)))
    shared = re.escape(host_directory.SHARED.name)
    return bool(re.search(host_file, text)) and not re.search(f"{shared}.{host_file}", text)


def _directory_of(project: str) -> str:
    """Return a project's directory; empty if its file is damaged, or does not name it."""
    try:
        applied = files.read_applied(project)
    except Failure, OSError:
        return ""
    return "" if applied is None else applied.directory


def _external_networks_of(project: str, directory: str) -> tuple[str, ...]:
    """Return the external networks of this host's services. Compose finds them for the file of an earlier release."""
    if (stored := _declaration_of(project).external_networks) is not None:
        return stored
    why = "its directory is unknown"
    if directory:
        try:
            with contextlib.chdir(directory):
                # Compose reads the placement, which takes the services of other hosts off their networks.
                placed = read_project(Compose().without(["COMPOSE_FILE"]), ())
            return external_networks(placed, placed.services)
        except (Failure, OSError) as error:
            why = str(error)
    warn(f"if {project} has external networks, create them with 'docker network create'; cannot list them: {why}")
    return ()


def _declaration_of(project: str) -> Declaration:
    """Return the first line of a project's file; an empty declaration if it cannot be read."""
    try:
        with host_directory.host_file(project).open("rb") as file:
            return declaration_line.decode(project, file.readline(declaration_line.LINE_SIZE_MAX + 1))
    except OSError:
        return Declaration(project)


if __name__ == "__main__":
    leave_scripts()
