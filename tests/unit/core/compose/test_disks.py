"""Tests which disks a path needs, with the mount tables that a plain test of one mount point gets wrong."""

import pytest

from core.compose.disks import Disks, MountTable

ROOT, BIG = "1 0 8:1 / / ext4", "2 1 8:17 / /mnt/big ext4"
BARE_BIND, BIND = "5 1 8:1 /mnt/big/app /srv ext4", "5 1 8:17 /app /srv ext4"
KNOWN = ("/mnt/big", "/mnt/big/db", "/srv")


def table(*lines: str) -> MountTable:
    return MountTable("\n".join("{} rw shared:1 - {} source rw".format(*line.rsplit(" ", 1)) for line in lines))


@pytest.mark.parametrize(
    ("lines", "path", "mounted", "absent"),
    [
        ([], "/home/shop", "", ""),
        ([], "/mnt/bigger", "", ""),
        ([], "/mnt", "", ""),
        ([], "/mnt/big/app", "", "/mnt/big"),
        ([BIG], "/mnt/big/app", "/mnt/big", ""),
        ([BIG], "/mnt/big/db/rows", "/mnt/big", "/mnt/big/db"),
        (["2 1 8:1 /mnt/big /mnt/big ext4"], "/mnt/big/app", "", "/mnt/big"),
        (["2 1 8:1 /mnt/big /mnt/big ext4", "3 2 8:17 / /mnt/big ext4"], "/mnt/big/app", "/mnt/big", ""),
        ([BARE_BIND], "/srv", "/srv", "/mnt/big"),
        ([BARE_BIND, BIG], "/srv", "/srv", "/mnt/big"),
        ([BIG, BIND], "/srv", "/mnt/big /srv", ""),
        (["3 1 0:40 / /mnt/big/db zfs", BIG], "/mnt/big/db", "/mnt/big", "/mnt/big/db"),
        (["2 1 0:30 / /mnt/big autofs"], "/mnt/big/app", "/mnt/big", ""),
        (["2 1 0:30 / /run tmpfs"], "/run/app", "", ""),
        (["2 1 8:17 / /mnt/my\\040disk ext4"], "/mnt/my disk/app", "/mnt/my+disk", ""),
        ([BIND, BIG, "6 1 8:17 /apple /opt ext4"], "/opt", "/mnt/big /opt", ""),
    ],
    ids=[
        *("no disk", "a longer name", "a disk inside", "absent", "mounted", "an absent dataset", "bound to itself"),
        *("mounted over that", "a bind mount of the bare directory", "the same after the disk", "a good bind mount"),
        *("a hidden dataset", "an automount", "a RAM disk", "a space", "a source with a longer name"),
    ],
)
def test_a_new_container_needs_the_disks_above_its_path(lines: list[str], path: str, mounted: str, absent: str) -> None:
    expected = Disks(tuple(it.replace("+", " ") for it in mounted.split()), tuple(absent.split()))
    assert table(ROOT, *lines).disks(path, KNOWN) == expected


@pytest.mark.parametrize(
    ("lines", "held", "absent"),
    [
        ([BIG], ("8:17", "/app"), ()),
        ([BIG], ("8:1", "/mnt/big/app"), ("/mnt/big",)),
        ([], ("8:1", "/mnt/big/app"), ("/mnt/big",)),
        ([], ("8:17", "/app"), ()),
        (["2 1 8:1 /@data /mnt/big btrfs"], ("8:1", "/mnt/big/app"), ("/mnt/big",)),
        (["2 1 8:1 /@data /mnt/big btrfs"], ("8:1", "/@data/app"), ()),
    ],
    ids=["its disk", "a late disk", "no disk", "unmounted since", "a late subvolume", "its subvolume"],
)
def test_a_running_container_lacks_a_disk_only_if_it_holds_the_bare_directory(
    lines: list[str], held: tuple[str, str], absent: tuple[str, ...]
) -> None:
    assert table(ROOT, *lines).disks("/mnt/big/app", KNOWN, [held]).absent == absent


def test_the_table_of_a_process_that_has_exited_refuses_nothing() -> None:
    assert MountTable("").disks("/mnt/big", KNOWN) == Disks()
