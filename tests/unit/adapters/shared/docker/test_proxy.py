"""Tests the loading of the proxy's TLS files, and the removal of its sockets."""

from dataclasses import replace
from pathlib import Path

import pytest

from adapters.shared.docker.proxy import ProxyError, remove_path, tls_contexts
from tests.unit.adapters.docker_proxy.proxy_options import OPTIONS


@pytest.mark.parametrize("side", ["tls", "docker_tls"])
@pytest.mark.parametrize("exists", [False, True])
def test_missing_or_invalid_certificate_is_an_error_that_names_the_files(
    tmp_path: Path, side: str, exists: bool
) -> None:
    certificate, key = tmp_path / "cert.pem", tmp_path / "key.pem"
    for file in (certificate, key) if exists else ():
        file.write_text("not PEM")
    with pytest.raises(ProxyError, match=r"TLS files /\S+/cert\.pem, /\S+/key\.pem: "):
        tls_contexts(replace(OPTIONS, **{side: ("", str(certificate), str(key))}))


def test_only_a_unix_address_has_a_file_to_remove_and_that_may_be_gone(tmp_path: Path) -> None:
    path = tmp_path / "weave.sock"
    path.touch()
    remove_path(f"tcp://{path}")
    assert path.exists()
    for _ in range(2):
        remove_path(f"unix://{path}")
    assert not path.exists()
