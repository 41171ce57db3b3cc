"""Runs the commands that prepare and inspect a firewall."""

from tests.kernel.datapath_world import Namespace


def run(host: Namespace, *commands: str) -> str:
    results = [host.sh(*command.split()) for command in commands]
    assert [result.stderr for result in results if result.returncode] == []
    return results[-1].stdout
