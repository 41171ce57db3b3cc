"""Tests error handling when `nft` is missing, lacks JSON support, or prints unexpected output."""

import errno
import threading
from pathlib import Path

import pytest

from datapath.checks import diagnostics
from datapath.firewall import nftables

WITHOUT_JSON = """#!/bin/sh
case "$1" in -V) printf 'nftables v1.0.6\\n  cli:\\t\\teditline\\n  json:\\t\\tno\\n  minigmp:\\tno\\n' ;;
-j) echo 'JSON support not compiled-in' >&2; exit 1 ;; esac
"""


@pytest.fixture
def bin_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(nftables, "ENVIRONMENT_PATH", "/bin")
    monkeypatch.setattr(nftables, "_has_json", threading.Event())
    return tmp_path


def install(bin_dir: Path, text: str) -> None:
    (bin_dir / "nft").write_text(text, encoding="utf-8")
    (bin_dir / "nft").chmod(0o755)


def test_nft_without_json_counts_as_missing_and_the_error_says_what_to_install(bin_dir: Path) -> None:
    install(bin_dir, WITHOUT_JSON)
    assert nftables.list_table("inet", "weave-guard") is None
    with pytest.raises(OSError, match="without JSON support: install an nftables package that has it") as caught:
        nftables.apply("", "inet", "weave-guard")
    assert caught.value.errno == errno.ENOPKG


@pytest.mark.parametrize("output", ["", "{", "[]", "{}", "null", "7"])
def test_unparsable_nft_output_raises_eproto(bin_dir: Path, output: str) -> None:
    install(bin_dir, f"#!/bin/sh\necho '{output}'\n")
    with pytest.raises(OSError, match="cannot parse") as caught:
        nftables.list_table("inet", "weave-guard")
    assert caught.value.errno == errno.EPROTO


def test_non_utf8_bytes_in_third_party_rules_are_tolerated(bin_dir: Path) -> None:
    install(bin_dir, '#!/bin/sh\nprintf \'{"nftables": [{"rule": {"comment": "caf\\351"}}]}\'\n')
    assert nftables.list_table("inet", "weave-guard") == [{"rule": {"comment": "caf\ufffd"}}]


def test_a_timeout_of_nft_is_not_blamed_on_missing_modules(bin_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(bin_dir, "#!/bin/sh\nexec sleep 60\n")
    monkeypatch.setattr(nftables, "TIMEOUT_S", 0.05)
    for finding in diagnostics.nftables_findings():
        assert finding.result == "nft timed out after 0.05 s"
        assert "run this again" in finding.advice
