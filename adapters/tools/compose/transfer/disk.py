"""Inspects, reads and writes volumes and paths with the host's GNU tar and coreutils. Every error is a `Failure`.

Storage is mounted at `/v/data`, and archived as `data`, so that its own owner and mode are copied too. Whatever only
reads gets a read-only mount.
"""

import os
import tarfile
from collections.abc import Generator, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePath

from adapters.shared.command_line import Failure
from adapters.shared.docker.storage import PLACEHOLDERS, mounted_file_systems
from adapters.tools.compose.data import Kind, Storage, is_volume
from adapters.tools.compose.engine import Daemon
from adapters.tools.compose.transfer import toolbox
from adapters.tools.compose.transfer.channel import FRAME_SIZE_MAX
from adapters.tools.compose.transfer.digest import archive_digest
from adapters.tools.compose.transfer.storage import COPY_MANUALLY, Content, Inspection
from adapters.tools.compose.transfer.toolbox import Job, mount_option, output_of, piped

DATA = "/v/data"
TAR = (
    "tar --file=- --blocking-factor=128 --read-full-records --numeric-owner --warning=no-timestamp "
    "--acls --xattrs --xattrs-include='*' --xattrs-exclude=security.selinux"
)
"""Without `--acls`, the copy would inherit the default ACL of its parent directory."""
TRY_PROGRAMS = f"""{TAR} --create --sparse --sort=name --no-recursion -C / usr >/dev/null
for program in du find mktemp sha256sum stat sync; do "$program" --version >/dev/null; done"""
INSPECT = """path=$1 existing=$1 placeholders=; shift
until [ -e "$existing" ]; do existing=${existing%/*}; done
for name; do
    if [ -f "$path/$name" ] || [ -n "$(find "$path/$name" -maxdepth 0 -empty 2>/dev/null)" ]; then
        placeholders="$placeholders $name"
    fi
done
if [ -L "$path" ]; then echo other
elif [ ! -e "$path" ]; then echo missing
elif [ -f "$path" ]; then echo file
elif [ ! -d "$path" ]; then echo other
else
    entry=$(find "$path" -mindepth 1 -maxdepth 1 $(for name in $placeholders; do echo ! -name $name; done) -print -quit)
    if [ -n "$entry" ]; then echo directory; else echo empty; fi
fi
echo "$placeholders"
# du fails if a running service deletes a file meanwhile, but still prints the total.
echo "0$(du -sxk "$path" 2>/dev/null | head -n 1 | cut -f 1)"
stat --file-system --printf='%a\\n%S\\n' "$existing"
stat --printf='%d\\n%i %z\\n%u:%g\\n%a\\n' "$existing"
"""
CREATE_DIRECTORY = 'mkdir -p "${1%/*}"; mkdir "$1"'
CREATE_FILE = 'mkdir -p "${1%/*}"; set -C; : >"$1"'
RENAME = 'test ! -e "$1$2"; mv -nT "$1" "$1$2"; test ! -e "$1"; sync "${1%/*}"'
UNPACK_DIRECTORY = f'{TAR} --extract -C /v --anchored "$@" data; cat >/dev/null; sync --file-system {DATA}'
UNPACK_FILE = f"""staging=$(mktemp -d "${{1%/*}}/.weave-XXXXXX"); trap 'rm -rf "$staging"' EXIT
{TAR} --extract -C "$staging" data; cat >/dev/null
test -f "$staging/data"; test ! -L "$staging/data"; test ! -s "$1"
mv -T "$staging/data" "$1"; sync --file-system "$1"
"""
"""A mounted file cannot be replaced, so this needs its parent. It replaces the empty file of `CREATE_FILE`."""
CLEAR = f"""owner=$1 mode=$2; shift 2
find {DATA} -xdev -mindepth 1 "$@" -delete; chown "$owner" {DATA}; chmod "00$mode" {DATA}"""


@dataclass(frozen=True, slots=True)
class Disk:
    """The storage of this host."""

    daemon: Daemon

    def prepare(self) -> None:
        """Check that this host can read and write archives."""
        toolbox.prepare()
        try:
            output_of(Job("run this host's GNU tar, find and coreutils in a container", TRY_PROGRAMS))
        except Failure as error:
            raise Failure(f"{error}\nInstall them, or {COPY_MANUALLY}") from error

    def inspect(self, storage: Storage) -> Inspection:
        """Describe storage, which need not exist."""
        if not is_volume(storage):
            mount, path = _through_parent(storage, is_writable=False)
        elif storage.source in self.daemon.volumes():
            mount, path = self._mount(storage), DATA
        else:
            # A temporary volume shows the free space.
            mount, path = mount_option("volume", "", "/v", is_writable=True), DATA
        output = output_of(Job(f"inspect the {storage}", INSPECT, (path, *PLACEHOLDERS), [mount]))
        try:
            return _parse_inspection(output, storage)
        except ValueError:
            raise Failure(f"cannot inspect the {storage}: unexpected output {output!r}; {COPY_MANUALLY}") from None

    def digest(self, storage: Storage) -> str:
        """Read storage, and return its digest. That of a single file covers only its contents."""
        purpose, mounts = f"read the {storage}", [self._mount(storage)]
        if storage.kind is Kind.FILE:
            return output_of(Job(purpose, f"sha256sum <{DATA}", mounts=mounts))
        try:
            with piped(Job(purpose, f"{TAR} --create --sort=name -C /v data", mounts=mounts), "rb") as pipe:
                return archive_digest(pipe)
        except tarfile.TarError as error:
            raise Failure(f"cannot {purpose}: {error}") from error

    def read(self, storage: Storage) -> Generator[bytes]:
        """Yield an archive. The caller closes the generator."""
        job = Job(f"read the {storage}", f"{TAR} --create --sparse -C /v data", mounts=[self._mount(storage)])
        with piped(job, "rb") as pipe:
            while chunk := pipe.read(FRAME_SIZE_MAX):
                yield chunk

    def create(self, storage: Storage, labels: Mapping[str, str]) -> None:
        """Create empty storage, which must not exist. Only a volume has labels."""
        if not is_volume(storage):
            output_of(_parent_job("create", storage, CREATE_FILE if storage.kind is Kind.FILE else CREATE_DIRECTORY))
        elif storage.source in self.daemon.volumes():
            raise Failure(f"cannot create the {storage}: it already exists")
        else:
            options = (f"--label={key}={value}" for key, value in labels.items())
            self.daemon.command("volume", "create", *options, storage.source)

    def write(self, storage: Storage, chunks: Iterable[bytes], placeholders: Sequence[str] = ()) -> None:
        """Unpack an archive into empty storage, whose placeholders stay, and sync it to disk."""
        if storage.kind is Kind.FILE:
            job = _parent_job("write", storage, UNPACK_FILE)
        else:
            # The source's lost+found may have files.
            kept = [f"--exclude=data/{name}" for name in placeholders if name != "lost+found"]
            job = Job(f"write the {storage}", UNPACK_DIRECTORY, kept, [self._mount(storage, is_writable=True)])
        with piped(job, "wb") as pipe:
            for chunk in chunks:
                rest = memoryview(chunk)
                while rest:
                    rest = rest[pipe.write(rest) :]

    def rename(self, storage: Storage, suffix: str) -> None:
        """Append a suffix to the name of a path."""
        output_of(_parent_job("rename", storage, RENAME, suffix))

    def remove(self, storage: Storage) -> None:
        """Delete storage with all its files."""
        if is_volume(storage):
            self.daemon.command("volume", "rm", storage.source)
        else:
            output_of(_parent_job("remove", storage, 'rm -rf --one-file-system "$1"'))

    def clear(self, storage: Storage, before: Inspection) -> None:
        """Delete all files but the placeholders that it had before, and restore its owner and mode."""
        kept = (word for name in before.placeholders for word in ("!", "-path", f"{DATA}/{name}"))
        mounts = [self._mount(storage, is_writable=True)]
        output_of(Job(f"empty the {storage}", CLEAR, (before.owner, before.mode, *kept), mounts))

    def _mount(self, storage: Storage, *, is_writable: bool = False) -> str:
        # Docker would create an empty volume, which would then be copied and verified.
        if is_volume(storage) and storage.source not in self.daemon.volumes():
            raise Failure(f"the {storage} was removed during the move")
        return mount_option("volume" if is_volume(storage) else "bind", storage.source, DATA, is_writable=is_writable)


def _parent_job(verb: str, storage: Storage, script: str, *args: str) -> Job:
    mount, path = _through_parent(storage, is_writable=True)
    return Job(f"{verb} the {storage}", script, (path, *args), [mount])


def _through_parent(storage: Storage, *, is_writable: bool) -> tuple[str, str]:
    """Return a mount of the nearest parent directory that this user can see, and the path in the container."""
    path = PurePath(storage.source)
    parent = next(parent for parent in path.parents if os.path.isdir(parent))
    return mount_option("bind", str(parent), "/v", is_writable=is_writable), f"/v/{path.relative_to(parent)}"


def _parse_inspection(output: str, storage: Storage) -> Inspection:
    content, placeholders, size_kib, free_blocks, block_size, device, inode, owner, mode = output.splitlines()
    mount_points = mounted_file_systems()
    return Inspection(
        content=Content(content),
        size_bytes=int(size_kib) * 1024,
        free_bytes=int(free_blocks) * int(block_size),
        file_system=device,
        inode=inode,
        owner=owner,
        mode=mode,
        placeholders=tuple(placeholders.split()),
        inner_mounts=tuple(path for path in mount_points if path.startswith(f"{storage.source}/")),
    )
