"""`make docker-plugin`: builds the directory for `docker plugin create weavenet/net-plugin build/docker-plugin`.

The root file system is that of the agent's image, and config.json declares the plugin's privileges and settings, which
have the same names as in Weave Net. Host directories are mounted non-recursively, because the plugin would otherwise
keep submounts alive after the host has unmounted them.
"""

import ctypes
import json
import shutil
import sys
from pathlib import Path
from typing import Any

import image
from architectures import Architecture, native

DIRECTORY = image.BUILD / "docker-plugin"
SETTINGS = {
    "LOG_LEVEL": "minimum level of log messages: debug, info, warning, error",
    "EXTRA_ARGS": "additional `weave launch` options",
    "WEAVE_PASSWORD": "password that encrypts traffic between hosts; `docker plugin inspect` shows it",
    "WEAVE_OLD_PASSWORD": "previous password, also accepted during a rotation; either may be `none`",
    "WEAVE_MTU": "MTU of container interfaces",
    "WEAVE_MULTICAST": "any value enables multicast by default on all networks",
    "IPALLOC_RANGE": "range of the agent's allocator, which Docker does not use in a swarm",
    "CHECKPOINT_DISABLE": "ignored; weavenet sends no telemetry",
}
MOUNTS = ("/run", "/var/lib", "/etc")
"""For the sockets of Docker and the agent, the journal, and the host's identity."""
FOR_5_10 = "CAP_SYS_RESOURCE"
"""Linux 5.10 counts eBPF maps as locked memory, and a plugin must raise that limit itself."""
CAPABILITIES = ("CAP_NET_ADMIN", "CAP_NET_RAW", "CAP_SYS_ADMIN", "CAP_SYS_PTRACE", FOR_5_10)
"""In addition to Docker's default capabilities."""
PR_CAPBSET_READ, CAP_SYS_RESOURCE = 23, 24


def config() -> dict[str, Any]:
    """Return config.json. Source: https://docs.docker.com/engine/extend/config/."""
    return {
        "description": "weavenet: one virtual Ethernet switch for containers on many hosts",
        "entrypoint": ["/usr/bin/python3", "-P", "-m", "adapters.docker_plugin.managed_plugin"],
        "workdir": "/root",
        "interface": {"types": ["docker.networkdriver/1.0"], "socket": "weave.sock"},
        "network": {"type": "host"},
        "pidhost": True,
        "ipchost": False,
        "env": [
            *(
                {"name": name, "description": text, "settable": ["value"], "value": ""}
                for name, text in SETTINGS.items()
            ),
            *({"name": name, "value": value} for name, value in image.ENVIRONMENT.items()),
        ],
        "mounts": [
            {
                "name": source.strip("/").replace("/", "-"),
                "description": f"the host's {source}",
                "source": source,
                "destination": f"/host{source}",
                "type": "bind",
                "options": ["bind", "rw" if source != "/etc" else "ro"],
                "settable": ["source"],
            }
            for source in MOUNTS
        ],
        "linux": {
            "capabilities": list(CAPABILITIES),
            "allowAllDevices": False,
            "devices": [{"name": "tun", "description": "userspace forwarding (sleeve)", "path": "/dev/net/tun"}],
        },
    }


def build(directory: Path, configuration: dict[str, Any], architecture: Architecture) -> None:
    """Create the directory, replacing any existing one."""
    image.layers(architecture)
    shutil.rmtree(directory, ignore_errors=True)
    tree = directory / "rootfs"
    tree.mkdir(parents=True)
    image.unpack(tree, architecture)
    (directory / "config.json").write_text(json.dumps(configuration, indent=2))


def main() -> int:
    """Build a plugin that this machine's Docker can start, and print how to install it."""
    configuration = config()
    if not ctypes.CDLL(None).prctl(PR_CAPBSET_READ, CAP_SYS_RESOURCE, 0, 0, 0):
        configuration["linux"]["capabilities"].remove(FOR_5_10)
        print(f"docker-plugin: without {FOR_5_10}, which is not available here; for Linux 5.10 use 'make release'")
    build(DIRECTORY, configuration, native())
    directory = DIRECTORY.relative_to(image.BUILD.parent)
    print(f"docker-plugin: {directory}; install it with 'docker plugin create weavenet/net-plugin {directory}'")
    return 0


if __name__ == "__main__":
    sys.exit(main())
