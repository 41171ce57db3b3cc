"""Checks the directory of `weave lab up --project`, and lists its images.

It holds one Compose project, or one in each subdirectory. The check only explains a failure in advance: a mount that it
misses, such as one of `docker run`, is read-only on the lab's hosts.
"""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from adapters.shared.command_line import Failure
from adapters.tools.compose.engine import Compose
from adapters.tools.compose.env_file import VARIABLE
from adapters.tools.compose.files import ENV, MAIN_NAMES, ProjectFiles
from adapters.tools.compose.project import Project
from adapters.tools.lab import kernel
from adapters.tools.lab.file import LabError

SIZE_MAX_MB = 1000
"""Each host gets a copy, so a directory with production data could fill the disk."""
SOCKETS = Path("/run")
"""Private on each host, so a project may mount Docker's socket and the discovery socket."""


def checked(path: Path, *, is_forced: bool) -> Path:
    """Return the real path of a directory that hosts can copy and run. Raises: LabError."""
    directory = Path(os.path.realpath(path))
    if not directory.is_dir() or kernel.DISKS_DIRECTORY.is_relative_to(directory):
        raise LabError(f"--project: {path} is not a project's directory; name the one with the Compose file")
    size_mb = int(kernel.run_tool(("du", "--summarize", "--apparent-size", "-B1000000", str(directory))).split()[0])
    if size_mb > SIZE_MAX_MB:
        raise LabError(
            f"--project: {directory} has {size_mb} MB, and the limit is {SIZE_MAX_MB} MB because each host gets a "
            "copy; use a directory without the large files"
        )
    projects = [] if is_forced else _projects(directory, with_all_profiles=True)
    if listed := "".join(f"  {line}\n" for project in projects for line in outside_mounts(project, directory)):
        raise LabError(
            f"these writable mounts are outside {directory}, so they are this machine's real data:\n{listed}"
            "Make them read-only (:ro), or move them into the directory. With --force, the lab may change them."
        )
    return directory


def images(directory: Path) -> list[str]:
    """Return the images of the services of the active profiles. Raises: LabError."""
    projects = _projects(directory, with_all_profiles=False)
    return sorted({service.image for project in projects for service in project.services.values()})


def outside_mounts(project: Project, directory: Path) -> Iterator[str]:
    """Yield `SERVICE: PATH` for each writable mount of this machine's data."""
    for service, mount in project.mounts():
        source = project.volumes[mount.name].options.get("device", "") if mount.name else mount.source
        is_private = any(map(Path(os.path.realpath(source)).is_relative_to, (directory, SOCKETS)))
        if source.startswith("/") and mount.is_writable and not is_private:
            yield f"{service}: {source}"


def _projects(directory: Path, *, with_all_profiles: bool) -> list[Project]:
    projects = []
    for path in [directory] if _is_project(directory) else filter(_is_project, sorted(directory.iterdir())):
        try:
            with contextlib.chdir(path):
                compose = Compose()
                files = ProjectFiles(compose).own
                config = compose.config(files)
                if with_all_profiles:
                    # Profiles may exclude each other.
                    with contextlib.suppress(Failure):
                        config = compose.config(files, "--profile=*")
        except Failure as error:
            raise LabError(f"cannot read the Compose project in {path}: {error}") from error
        projects.append(Project(config))
    return projects


def _is_project(path: Path) -> bool:
    names_files = (path / ENV).is_file() and VARIABLE.encode() in (path / ENV).read_bytes()
    return names_files or any((path / name).is_file() for name in MAIN_NAMES)
