"""Tests that a restarted container gets back the addresses of `weave attach`."""

import pytest

from adapters.docker_proxy.attacher import Attacher
from adapters.shared.agent_client import SavedAttachment
from tests.unit.adapters.docker_proxy.fake_host import ID, Host, run


@pytest.mark.parametrize("program", ["/w/w", "sleep"])
def test_manually_attached_addresses_are_restored_with_or_without_the_shim(program: str) -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid, host.entrypoint = 7, [program]
        host.saved_attachment = SavedAttachment("", True, ("10.9.9.1/24", "fd00::1/64"))
        await attacher.ensure(ID)
        await attacher.ensure(ID)
        netns = "/proc/7/ns/net"
        restored = [f"give back 10.9.9.1/24 in {netns}", f"give back fd00::1/64 in {netns}", "names back"]
        assert host.calls == [f"attach {netns}"] * (program == "/w/w") + restored

    run(test)


def test_saved_address_that_is_taken_is_replaced_from_the_same_subnet() -> None:
    async def test(host: Host, attacher: Attacher) -> None:
        host.pid, host.taken = 7, {"10.32.7.7/12": "somebody has it"}
        host.saved_attachment = SavedAttachment("", True, ("10.32.7.7/12", "10.9.9.1/24"))
        assert await attacher.ensure(ID) == ("10.32.0.1/12",)
        restored = [call.split()[2] for call in host.calls if call.startswith("give back")]
        assert restored == ["10.32.7.7/12", "net:10.32.0.0/12", "10.9.9.1/24"]
        assert host.calls[-1] == "names back"

    run(test)
