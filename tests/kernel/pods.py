"""A pod whose container end belongs to its runtime, on the fake kernel and on the real one."""

import itertools
import json
import select
import socket
from collections.abc import Callable, Iterator
from typing import NamedTuple

import pytest

from core.kernel.ifnames_and_macs import host_ifname
from core.kernel.objects import (
    ContainerAddress,
    ContainerLinkUp,
    ContainerRoute,
    ContainerVeth,
    KernelObject,
    Op,
    OpResult,
    Refused,
    RetryLater,
)
from core.kernel.plan import plan
from datapath.netlink import client, iproute
from sim.world.kernel import FakeKernel
from sim.world.runtime_owned import InnerObject
from tests.kernel.datapath_world import MEMBERSHIP, MTU, Host, Namespace, devices, sh

NUMBER = 7
ETH_P_ALL = 3
MAC, OTHER_MAC = "02:00:00:00:02:07", "02:00:00:00:09:09"
IPV4, IPV6, GATEWAY = "10.32.0.7/12", "fd00:10:32::7/64", "10.32.0.1"


class Inside(NamedTuple):
    """What a container end really has."""

    name: str = "eth0"
    mac: str = MAC
    mtu: int = MTU
    is_up: bool = True
    addresses: tuple[str, ...] = (IPV4, IPV6)
    gateways: tuple[str, ...] = (GATEWAY,)


class Pod:
    """A pod on one kind of kernel. Subclasses act as its runtime."""

    def __init__(self, netns: str) -> None:
        place = ("pod", "eth0", netns)
        self.pair = ContainerVeth(
            "pod", "eth0", host_ifname("pod", "eth0"), netns, MAC, MTU, membership=MEMBERSHIP, is_runtime_owned=True
        )
        self.ipv4, self.ipv6 = ContainerAddress(*place, IPV4), ContainerAddress(*place, IPV6)
        self.up, self.route = ContainerLinkUp(*place), ContainerRoute(*place, "0.0.0.0/0", GATEWAY)

    def plan(self, *changed: KernelObject, without: tuple[KernelObject, ...] = ()) -> tuple[Op, ...]:
        """Return the operations that lead to the pod's usual objects, with some exceptions."""
        usual = (*devices(NUMBER), self.pair, self.ipv4, self.ipv6, self.up, self.route)
        return plan((*(item for item in usual if item not in without), *changed), self.observe(), may_remove=True)

    def reconcile(self, *changed: KernelObject, without: tuple[KernelObject, ...] = ()) -> None:
        for op in self.plan(*changed, without=without):
            result = self.execute(op)
            assert not isinstance(result, RetryLater | Refused), f"{op}: {result}"
        assert self.plan(*changed, without=without) == ()

    def execute(self, op: Op) -> OpResult:
        raise NotImplementedError

    def observe(self) -> tuple[KernelObject, ...]:
        raise NotImplementedError

    def inside(self) -> Inside:
        raise NotImplementedError

    def set_link(self, name: str, mac: str, mtu: int) -> None:
        raise NotImplementedError

    def delete(self, item: InnerObject | ContainerVeth) -> None:
        raise NotImplementedError

    def damage_host_end(self) -> None:
        """Take the host end off the bridge, and replace the agent and its eBPF maps."""
        raise NotImplementedError


class FakePod(Pod):
    def __init__(self) -> None:
        super().__init__("/run/netns/pod")
        self._kernel = FakeKernel()

    def execute(self, op: Op) -> OpResult:
        return self._kernel.execute(op)

    def observe(self) -> tuple[KernelObject, ...]:
        return self._kernel.observe()

    def inside(self) -> Inside:
        end = self._kernel.runtime_owned["pod", "eth0"]
        addresses = sorted(item.cidr for item in end.objects if isinstance(item, ContainerAddress))
        gateways = (item.gateway for item in end.objects if isinstance(item, ContainerRoute))
        mtu = self._kernel.mtus["pod", "eth0"].container
        return Inside(end.name, end.mac, mtu, self.up in end.objects, tuple(addresses), tuple(gateways))

    def set_link(self, name: str, mac: str, mtu: int) -> None:
        end = self._kernel.runtime_owned["pod", "eth0"]
        end.name, end.mac = name, mac
        self._kernel.set_container_mtu(("pod", "eth0"), mtu)

    def delete(self, item: InnerObject | ContainerVeth) -> None:
        self._kernel.lose(item)

    def damage_host_end(self) -> None:
        self._kernel.unplug(self.pair)
        self._kernel.lose(devices(NUMBER)[1], is_held=False)


class RealPod(Pod):
    def __init__(self, host: Host) -> None:
        self._host, self._namespace = host, Namespace()
        host.containers.append(self._namespace)
        super().__init__(self._namespace.path)

    def execute(self, op: Op) -> OpResult:
        return self._host.run(lambda: self._host.driver.execute(op))

    def observe(self) -> tuple[KernelObject, ...]:
        return self._host.observe()

    def inside(self) -> Inside:
        (link,) = filter(None, json.loads(self.ip("-j", "address", "show", "type", "veth")))
        addresses = sorted(f"{it['local']}/{it['prefixlen']}" for it in link["addr_info"] if it["scope"] == "global")
        gateways = (route["gateway"] for route in json.loads(self.ip("-j", "route")) if "gateway" in route)
        is_up = "UP" in link["flags"]
        return Inside(link["ifname"], link["address"], link["mtu"], is_up, tuple(addresses), tuple(gateways))

    def set_link(self, name: str, mac: str, mtu: int) -> None:
        rename = () if name == self.inside().name else ("name", name)
        self.ip("link", "set", self.inside().name, *rename, "address", mac, "mtu", str(mtu))

    def delete(self, item: InnerObject | ContainerVeth) -> None:
        name = self.inside().name
        match item:
            case ContainerVeth():
                self.ip("link", "del", name)
            case ContainerAddress():
                self.ip("address", "del", item.cidr, "dev", name)
            case ContainerLinkUp():
                self.ip("link", "set", name, "down")
            case ContainerRoute():
                self.ip("route", "del", item.destination)

    def damage_host_end(self) -> None:
        self._host.stop()
        sh("ip", "-n", self._host.name, "link", "set", self.pair.host_ifname, "nomaster", "down", "mtu", "1000")
        sh("ip", "-n", self._host.name, "link", "del", "vxlan-6784")
        self._host.restart()

    def move_container_end(self) -> None:
        """Move the container end into another namespace."""
        self._host.containers.append(Namespace())
        self.ip("link", "set", self.inside().name, "netns", self._host.containers[-1].name)

    def is_announced(self, mac: str) -> bool:
        """Return whether the driver sends gratuitous ARP for a MAC address when it is asked to."""
        with self._host.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)) as capture:
            self._host.run(lambda: capture.bind(("weave", ETH_P_ALL)))
            self._host.run(lambda: self._host.driver.announce(mac, (IPV4,)))
            frames = []
            while select.select([capture], [], [], 0)[0]:
                frames.append(capture.recvfrom(14))
        return any(sender[2] == socket.PACKET_OUTGOING and frame[6:12].hex(":") == mac for frame, sender in frames)

    def ip(self, *args: str) -> str:
        return sh("ip", "-n", self._namespace.name, *args)


class Crash(BaseException):
    """Ends an operation like the death of the agent, which nothing handles."""


def crashes_in(action: Callable[[], None]) -> Iterator[None]:
    """Run an action, crash before its first netlink change, and yield; then before the second, and so on."""
    allowed = 0

    def counted(send: Callable[..., None]) -> Callable[..., None]:
        def send_or_crash(*args: object) -> None:
            nonlocal allowed
            if not allowed:
                raise Crash
            allowed -= 1
            send(*args)

        return send_or_crash

    for count in itertools.count():
        allowed = count
        try:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(client, "do", counted(client.do))
                patch.setattr(iproute, "run", counted(iproute.run))
                action()
        except Crash:
            yield
        else:
            assert count > 1, "the action must be interrupted between two changes"
            return
