"""An interface that exists is never missing from a dump, because its addresses and names would be released."""

import errno
import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from core.kernel.objects import ContainerVeth, Done, KernelObject, LibnetworkVeth, Refused, Verb
from core.kernel.plan import plan
from datapath import netns
from datapath.netlink import interfaces
from tests.kernel.datapath_world import MTU, Host, Namespace, devices, endpoint, sh
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
HANDED = LibnetworkVeth(
    "e1", "ethwe", "vethwepl000000a", "vethwepg000000a", "02:57:0a:20:00:05", MTU, ("10.32.0.5/12",)
)


@pytest.fixture
def host() -> Iterator[Host]:
    created = Host(1)
    try:
        created.containers.append(Namespace())
        created.create(*devices(1), HANDED)
        yield created
    finally:
        created.remove()


@pytest.fixture
def path(host: Host, tmp_path: Path) -> Path:
    """A symbolic link to the container's namespace."""
    (tmp_path / "netns").symlink_to(host.containers[0].path)
    return tmp_path / "netns"


@pytest.fixture
def desired(host: Host, path: Path) -> tuple[KernelObject, ...]:
    host.create(*(replace(item, netns=str(path)) for item in endpoint(host.containers[0], 1, "10.32.0.1/12")))
    return host.observe()


@pytest.mark.parametrize("target", ["missing", "netns", os.devnull], ids=["ENOENT", "ELOOP", "not a namespace"])
def test_pair_survives_while_its_namespace_cannot_be_entered(
    host: Host, path: Path, desired: tuple[KernelObject, ...], target: str
) -> None:
    path.unlink()
    path.symlink_to(target)
    host.restart()
    ops = plan(desired, host.observe(), may_remove=True)
    assert (ops[0].verb, type(ops[0].object)) == (Verb.CHANGE, ContainerVeth)
    assert all(isinstance(host.execute(op.verb, op.object), Refused) for op in ops)
    path.unlink()
    path.symlink_to(host.containers[0].path)
    assert host.observe() == desired


@pytest.mark.usefixtures("desired")
def test_pair_of_a_detached_container_is_removed_although_its_path_is_gone(host: Host, path: Path) -> None:
    path.unlink()
    (op,) = plan((*devices(1), HANDED), host.observe(), may_remove=True)
    assert host.execute(op.verb, op.object) == Done()
    assert "ethwe" not in host.containers[0].sh("ip", "link").stdout


@pytest.mark.usefixtures("desired")
@pytest.mark.parametrize("number", [errno.EMFILE, errno.ENOMEM])
def test_lack_of_resources_fails_the_dump(host: Host, monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    def fail(*_args: object) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(netns.fcntl, "ioctl", fail)
    with pytest.raises(OSError, match=os.strerror(number)):
        host.observe()


def test_pairs_that_an_interrupted_dump_has_skipped_are_found(
    host: Host, desired: tuple[KernelObject, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    host.restart()
    assert host.observe() == desired
    monkeypatch.setattr(interfaces, "interfaces", lambda **_filters: ())
    assert plan(desired, host.observe(), may_remove=True) == ()


def test_pairs_are_found_if_the_bridge_is_deleted_during_the_dump(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    def dump_and_delete(**filters: str) -> tuple[interfaces.Interface, ...]:
        links = dump(**filters)
        if filters == {"kind": "veth"}:
            host.sh("ip", "link", "del", "weave")
        return links

    dump = interfaces.interfaces
    monkeypatch.setattr(interfaces, "interfaces", dump_and_delete)
    assert HANDED.key in [item.key for item in host.observe()]


@pytest.mark.parametrize("alias", ["", "uplink", "weave-handed:e1"])
def test_overwritten_alias_of_a_libnetwork_pair_is_restored(host: Host, alias: str) -> None:
    assert HANDED in host.observe()
    sh("ip", "-n", host.name, "link", "set", HANDED.host_ifname, "alias", alias)
    assert HANDED in host.observe()
    host.restart()
    assert HANDED in host.observe()


def test_pair_whose_alias_would_not_fit_is_not_created(host: Host, tmp_path: Path) -> None:
    (path := tmp_path / ("n" * 110)).symlink_to(host.containers[0].path)
    cidrs = tuple(f"fd00:1111:2222:3333:4444:5555:6666:777{last}/112" for last in (1, 2))
    for pair in (
        ContainerVeth("c" * 128, "ethwe", "vethwepl000000b", str(path), "02:00:00:00:02:01", MTU),
        LibnetworkVeth("c" * 128, "ethwe", "vethwepl000000b", "vethwepg000000b", "02:00:00:00:02:01", MTU, cidrs),
    ):
        result = host.execute(Verb.CREATE, pair)
        assert isinstance(result, Refused)
        assert "shorter" in result.hint
        assert pair.host_ifname not in host.sh("ip", "link").stdout
