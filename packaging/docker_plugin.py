"""`make docker-plugin`: what `docker plugin create weavenet/net-plugin build/docker-plugin` takes.

The files are those of the agent's image; config.json says what Docker gives the plugin. Names of settings are Weave
Net's. Directories of the host are mounted alone, without what is mounted below them: the plugin would keep that mounted
after its end on the host.
"""

from __future__ import annotations

import ctypes
import json
import shutil
import sys
from typing import Any

import image

FOLDER = image.BUILD / "docker-plugin"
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
"""Sockets of Docker and of the agent; the journal; who this host is."""
FOR_5_10 = "CAP_SYS_RESOURCE"
"""Linux 5.10 counts eBPF maps as locked memory, and a plugin must raise that limit itself."""
CAPABILITIES = ("CAP_NET_ADMIN", "CAP_NET_RAW", "CAP_SYS_ADMIN", "CAP_SYS_PTRACE", FOR_5_10)
"""Beside those of every container."""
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


def build(configuration: dict[str, Any]) -> None:
    """Make the folder, anew if there is one."""
    image.layers()
    shutil.rmtree(FOLDER, ignore_errors=True)
    tree = FOLDER / "rootfs"
    tree.mkdir(parents=True)
    image.unpack(tree)
    (FOLDER / "config.json").write_text(json.dumps(configuration, indent=2))


def main() -> int:
    """Make a plugin that this machine's Docker can start; print what to do with it."""
    configuration = config()
    if not ctypes.CDLL(None).prctl(PR_CAPBSET_READ, CAP_SYS_RESOURCE, 0, 0, 0):
        configuration["linux"]["capabilities"].remove(FOR_5_10)
        print(f"docker-plugin: without {FOR_5_10}, which is not available here; for Linux 5.10 use 'make release'")
    build(configuration)
    folder = FOLDER.relative_to(image.BUILD.parent)
    print(f"docker-plugin: {folder}; install it with 'docker plugin create weavenet/net-plugin {folder}'")
    return 0


if __name__ == "__main__":
    sys.exit(main())
