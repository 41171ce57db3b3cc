"""What glibc resolves with the host's name servers, it also resolves through our DNS server and through a relay."""

import json
import platform
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests.kernel.dns.cases import CASES
from tests.kernel.dns.lookups import PATHS
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import SLOW_TIMEOUT_S

pytestmark = [
    pytest.mark.nightly("a long comparison with glibc"),
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="the oracle is glibc"),
]


def addresses_found(case: str, path: str, directory: Path) -> list[int]:
    program = (sys.executable, "-m", "tests.kernel.dns.lookups", case, path, str(directory))
    output = subprocess.check_output(
        ("unshare", "--net", "--mount", *program),
        cwd=Path(__file__).parents[3],
        timeout=SLOW_TIMEOUT_S,
        start_new_session=True,
    )
    return list(json.loads(output))


@pytest.mark.parametrize("case", CASES)
def test_names_that_glibc_resolves_also_resolve_in_a_container(case: str, tmp_path: Path) -> None:
    expected, *results = (addresses_found(case, path, tmp_path) for path in PATHS)
    assert any(expected), "glibc resolves nothing, so the case shows nothing"
    names = [name for names in CASES[case].rounds for name in names]
    failures = Counter(
        (path, name)
        for path, found in zip(PATHS[1:], results, strict=True)
        for name, count, expected_count in zip(names, found, expected, strict=True)
        if count < expected_count
    )
    assert not failures, f"{failures.total()} lookups found less than with glibc, such as {failures.most_common(4)}"
