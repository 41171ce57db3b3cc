"""The Kubernetes releases that the tests can run, and the flags and configuration that differ between them.

Everything else is the same from 1.20 on. Source: the release notes of each version.
"""

import re
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True, order=True)
class Release:
    """A minor release."""

    major: int
    minor: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"

    @property
    def kubelet(self) -> dict[str, str]:
        """kubelet's options. Older releases default to Docker as the runtime; the option was removed in 1.27."""
        return {"container-runtime": "remote"} if self < Release(1, 24) else {}

    @property
    def kube_proxy(self) -> dict[str, str]:
        """kube-proxy's options. The nftables mode needs no feature gate since 1.31, but it is not the default."""
        return {} if self < Release(1, 31) else {"proxy-mode": "nftables"}

    @property
    def is_dual_stack(self) -> bool:
        """Whether pods and services can have IPv4 and IPv6 without a feature gate."""
        return self >= Release(1, 21)

    @property
    def finds_ports_of_sidecars(self) -> bool:
        """Whether services can target the named ports of sidecar containers (restartable init containers)."""
        return self >= Release(1, 33)

    @property
    def needs_old_containerd(self) -> bool:
        """Whether kubelet needs the early CRI version that containerd 2 dropped, and so this machine's containerd."""
        return self < Release(1, 26)

    @property
    def removes_pods_late(self) -> bool:
        """Whether kubelet removes a pod only during sandbox garbage collection: once a minute, and at startup."""
        return self < Release(1, 22)


@dataclass(frozen=True, slots=True)
class Programs:
    """The binaries of one release."""

    release: Release
    search_path: str
    """The directories of the binaries, for PATH."""
    plugins: Path
    """The directory of the reference CNI plugins."""
    fallback_reason: str = ""
    """Why the newest release is not used; empty if it is, or if this release was selected explicitly."""


OLDEST, NEWEST = Release(1, 20), Release(1, 34)


def release_of(text: str) -> Release:
    """Parse a release such as `1.34`. Raises: ValueError."""
    if not re.fullmatch(r"\d+\.\d+", text):
        raise ValueError(f"{text!r} is no release of Kubernetes, as in {NEWEST}")
    major, minor = map(int, text.split("."))
    return Release(major, minor)
