"""The Kubernetes releases that the tests can run, and the flags and configuration that differ between them.

Everything else is the same from 1.20 on. Source: the release notes of each version.
"""

from __future__ import annotations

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
        """Options of kubelet. Docker was the usual runtime; since 1.27 there is no such option."""
        return {"container-runtime": "remote"} if self < Release(1, 24) else {}

    @property
    def kube_proxy(self) -> dict[str, str]:
        """Options of kube-proxy. Its mode for nftables needs no feature gate since 1.31; it does not run by itself."""
        return {} if self < Release(1, 31) else {"proxy-mode": "nftables"}

    @property
    def is_dual_stack(self) -> bool:
        """Whether pods and services can have IPv4 and IPv6 without a feature gate."""
        return self >= Release(1, 21)

    @property
    def finds_ports_of_sidecars(self) -> bool:
        """Whether services know the names of ports of containers that begin before the others and stay."""
        return self >= Release(1, 33)

    @property
    def needs_old_containerd(self) -> bool:
        """Whether kubelet speaks only the early interface to runtimes, which containerd 2 has no more. The one of this
        machine will do."""
        return self < Release(1, 26)

    @property
    def removes_pods_late(self) -> bool:
        """Whether kubelet removes a pod only when it collects its sandbox: once in a minute, and when it starts."""
        return self < Release(1, 22)


@dataclass(frozen=True, slots=True)
class Programs:
    """Those of one release."""

    release: Release
    search_path: str
    """Folders of the programs, for PATH."""
    plugins: Path
    """The folder of the reference network plugins."""
    lack: str = ""
    """Why it is not the newest release; empty if it is, or if somebody has chosen it."""


OLDEST, NEWEST = Release(1, 20), Release(1, 34)


def release_of(text: str) -> Release:
    """Return the release that somebody has named, as in `1.34`. Raises: ValueError."""
    if not re.fullmatch(r"\d+\.\d+", text):
        raise ValueError(f"{text!r} is no release of Kubernetes, as in {NEWEST}")
    major, minor = map(int, text.split("."))
    return Release(major, minor)
