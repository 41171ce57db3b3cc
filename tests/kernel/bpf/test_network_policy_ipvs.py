"""Tests network policies and source port clashes with IPVS services, by running `ipvs_in_guest.py`."""

import json
from pathlib import Path

import pytest

from tests.support import guest

SKIP_REASON = guest.why_no_guest() or (
    "" if guest.KERNEL else "WEAVE_VM_KERNEL (guest.py) is not set: NO IPVS IS TESTED"
)
pytestmark = [pytest.mark.nightly("boots a guest kernel"), pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)]
ONE, FAR = "10.32.0.1", "198.18.3.2"


@pytest.fixture(scope="module")
def results(tmp_path_factory: pytest.TempPathFactory) -> dict[str, object]:
    out = tmp_path_factory.mktemp("guest")
    print(guest.run(Path(__file__).with_name("ipvs_in_guest.py"), out))
    return json.loads((out / "seen.json").read_text())


def test_only_the_later_of_a_direct_and_an_ipvs_connection_changes_its_port(results: dict[str, object]) -> None:
    assert results["kept ports"] == [[True, False], [True, False]]


def test_egress_policy_applies_to_ipvs_services_with_external_endpoints(results: dict[str, object]) -> None:
    everything = {
        "to a container": ONE,
        "to the outside": ONE,
        "to the outside without a service": ONE,
        "from the outside": FAR,
    }
    assert results["no policy"] == results["open"] == everything
    closed = {**everything, "to the outside": "", "to the outside without a service": ""}
    assert results["closed"] == closed
    # The control: without the `leaving` chain, IPVS traffic bypasses the policy.
    assert results["judged before routing only"] == {**closed, "to the outside": ONE}
