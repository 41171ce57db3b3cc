"""Builds two busybox images for test pods: a web server and a pause (sandbox) container.

`http://POD:8080/cgi-bin/who` returns the pod's name and the client's address. The pause container holds each pod's
namespaces.
"""

import hashlib
import io
import json
import platform
import shutil
import subprocess
import tarfile
from pathlib import Path

BOX, PAUSE = "docker.io/weavenet-test/box:1", "docker.io/weavenet-test/pause:1"
PORT = 8080
WHO_CGI = """#!/bin/sh
printf 'Content-Type: text/plain\\r\\n\\r\\n%s %s\\n' "$(hostname)" "$REMOTE_ADDR"
"""
COMMANDS = {BOX: ["/bin/httpd", "-f", "-p", str(PORT), "-h", "/www"], PAUSE: ["/bin/sleep", "1000000"]}
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def make_images(file: Path) -> None:
    """Write both as an archive for `ctr images import`."""
    data = _layer()
    manifest = []
    with tarfile.open(file, "w") as tar:
        _add(tar, "layer.tar", data)
        for number, (name, command) in enumerate(COMMANDS.items()):
            config = {
                "architecture": ARCHITECTURES[platform.machine()],
                "os": "linux",
                "config": {"Cmd": command, "Env": ["PATH=/bin"]},
                "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(data).hexdigest()}"]},
            }
            _add(tar, f"{number}.json", json.dumps(config).encode())
            manifest.append({"Config": f"{number}.json", "RepoTags": [name], "Layers": ["layer.tar"]})
        _add(tar, "manifest.json", json.dumps(manifest).encode())


def _layer() -> bytes:
    layer = io.BytesIO()
    programs = subprocess.run(("busybox", "--list"), capture_output=True, text=True, check=True).stdout.split()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        _add(tar, "bin/busybox", Path(shutil.which("busybox") or "").read_bytes())
        for program in programs:
            if program != "busybox":
                link = tarfile.TarInfo(f"bin/{program}")
                link.type, link.linkname = tarfile.SYMTYPE, "busybox"
                tar.addfile(link)
        _add(tar, "www/cgi-bin/who", WHO_CGI.encode())
    return layer.getvalue()


def _add(tar: tarfile.TarFile, name: str, data: bytes) -> None:
    member = tarfile.TarInfo(name)
    member.size, member.mode = len(data), 0o755
    tar.addfile(member, io.BytesIO(data))
