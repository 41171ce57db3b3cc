"""Sends bulk TCP between containers, and sets the offloads of the devices on its path."""

import json
import subprocess
import sys

from pyroute2.ethtool.ioctl import IoctlEthtool

from tests.kernel.datapath_world import Namespace
from tests.support import probe

SEGMENTATION = ("tx-udp_tnl-segmentation", "tx-tcp-segmentation", "tx-tcp6-segmentation")
"""The features without which a device gets no packets above its MTU."""
STREAMS_MAX = 5
"""One is enough, unless the machine is busy."""


def set_features(namespace: Namespace, device: str, *names: str, is_on: bool) -> None:
    """Do what `ethtool -K` does."""

    def change() -> None:
        tool = IoctlEthtool()
        tool.change_ifname(device)
        features = tool.get_features()
        for name in names:
            features[name] = is_on
        tool.set_features(features)

    namespace.run(change)


def send_bulk(source: Namespace, sink: Namespace, target: str) -> int:
    """Send short bulk TCP streams to a container until more than a MiB has arrived, and return the bytes."""
    size = 0
    for _ in range(STREAMS_MAX):
        size += _send_stream(source, sink, target)
        if size > 1 << 20:
            return size
    raise AssertionError(f"only {size} bytes have arrived in {STREAMS_MAX} streams")


def _send_stream(source: Namespace, sink: Namespace, target: str) -> int:
    command = (sys.executable, probe.__file__, "sink", "5302", target)
    with subprocess.Popen(("nsenter", f"--net={sink.path}", *command), stdout=subprocess.PIPE, text=True) as reader:
        assert reader.stdout is not None
        try:
            reader.stdout.readline()
            sender = source.sh(sys.executable, probe.__file__, "pour", target, "5302", "0.3")
            assert sender.returncode == 0, sender.stderr
            return json.loads(reader.communicate(timeout=30)[0])["bytes"]
        finally:
            # On a broken path, the sink never sees the end of the stream, and `Popen` would wait for it for ever.
            reader.kill()
