"""Which differences between two directories their digests show."""

import io
import tarfile

import pytest

from adapters.tools.compose.transfer.digest import archive_digest


def entry(contents: bytes = b"rows", **fields: object) -> bytes:
    header = tarfile.TarInfo("data/table")
    for name, value in {"size": len(contents), **fields}.items():
        setattr(header, name, value)
    return header.tobuf() + contents.ljust(tarfile.BLOCKSIZE, b"\0")


def digest(*entries: bytes) -> str:
    return archive_digest(io.BytesIO(b"".join(entries) + bytes(1024)))


def test_contents_names_owners_modes_and_attributes_count() -> None:
    attributes = ("user.a", "trusted.a", "security.NTACL", "security.capability", "system.posix_acl_access")
    variants = [entry(), entry(b"rowz"), entry(name="data/other"), entry(uid=1), entry(gid=1), entry(mode=0o600)]
    variants += [entry(pax_headers={f"SCHILY.xattr.{name}": "1"}) for name in attributes]
    variants += [entry() + entry(name="data/lost+found/12")]
    assert len(set(map(digest, variants))) == len(variants)


def test_times_security_labels_and_placeholders_do_not() -> None:
    labels = {f"SCHILY.xattr.{name}": "1" for name in ("security.selinux", "security.ima", "btrfs.compression")}
    labelled = entry(mtime=5, pax_headers={"atime": "1", **labels})
    assert digest(entry(name="data/.gitkeep"), labelled) == digest(entry())


def test_a_damaged_header_does_not_hide_the_files_after_it() -> None:
    with pytest.raises(tarfile.TarError):
        digest(entry(), b"?" * 512, entry() * 100)


def test_the_last_byte_of_a_large_file_counts_and_must_not_be_missing() -> None:
    large = bytes((1 << 17) + 511)
    assert digest(entry(large + b"a"), entry()) != digest(entry(large + b"b"), entry())
    with pytest.raises(tarfile.TarError):
        archive_digest(io.BytesIO(entry(large + b"a")[:-1]))
