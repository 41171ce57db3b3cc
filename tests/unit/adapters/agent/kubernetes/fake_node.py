"""Writes the files of a fake node (the fixture `root`), and installs the CNI plugin on it."""

import asyncio
from pathlib import Path

from adapters.agent.kubernetes.node_plugins import NodePlugins
from tests.support.problems import problem_text

SHIM = "shim\0-address\0/run/containerd/containerd.sock"
CONFIG = "etc/containerd/config.toml"
CNI = '[plugins."io.containerd.grpc.v1.cri".cni]\n'


def write(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def alarm(root: Path, *with_host_port: str) -> str:
    env = {"WEAVE_CNI_PLUGIN_DIR": str(root / "opt/cni/bin"), "WEAVE_RUNTIME_DIR": str(root / "run")}
    plugins = NodePlugins(env, lambda: with_host_port)
    asyncio.run(plugins.offer())
    return problem_text(plugins)
