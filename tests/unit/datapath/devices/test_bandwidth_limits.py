"""Tests the names of the devices that limit a container's ingress bandwidth."""

from datapath.devices.bandwidth_limits import device_name


def test_long_interface_names_get_unique_device_names_from_their_index() -> None:
    assert device_name("eth0", 2) == "in-eth0"
    names = [
        device_name(ifname, index) for index, ifname in enumerate(("storage-network", "storage-netwo-2", "é" * 7), 2)
    ]
    assert names == ["in-2", "in-3", "in-4"]
