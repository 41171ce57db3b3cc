"""The files of a sample: `samples/VERSION.tar.xz` has a directory for each host, and `VERSION.json` its summary."""

import json
import subprocess
import tempfile
from pathlib import Path

from tests.stored_data import summary

SAMPLES = Path(__file__).with_name("samples")
HOSTS = ("host1", "host2", "host3")
PROJECT, RECORDING = "var/lib/shop", "var/lib/weave.rec"
"""Relative to the root directory of a host."""
PASSWORD = "throwaway-test-password-of-the-samples"
"""That of the releases without join tokens. The others have generated their own."""


def unpack(version: str, directory: Path) -> None:
    """Create the root directory of each host in `directory`."""
    subprocess.run(("tar", "-xJf", SAMPLES / f"{version}.tar.xz", "--no-same-owner", "-C", directory), check=True)


def reported(version: str, host: str) -> summary.Json:
    """Return what a release has reported on one host."""
    return json.loads((SAMPLES / f"{version}.json").read_text())[host]


def write_summary(version: str) -> None:
    """Write the summary of the output in a release's archive."""
    with tempfile.TemporaryDirectory() as directory:
        unpack(version, Path(directory))
        hosts = {host: summary.of_output(Path(directory, host, "output")) for host in HOSTS}
    (SAMPLES / f"{version}.json").write_text(json.dumps(hosts, indent=1) + "\n")
