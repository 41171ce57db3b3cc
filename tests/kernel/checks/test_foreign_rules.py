"""`weave doctor` warns about an INPUT chain that drops by default, unless a rule opens weavenet's ports."""

from __future__ import annotations

import shutil
import subprocess
import sys

import pytest

from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(not shutil.which("iptables-nft"), reason="iptables is not installed"),
]
CHECK = "from datapath.checks.foreign_rules import foreign_findings as f; print(*f('weave', 6784, [4]))"
RULES = {
    "none": "",
    "in INPUT": "iptables-nft -A INPUT -p tcp --dport 6783 -j ACCEPT",
    "in a chain of ufw": """iptables-nft -N ufw-user-input; iptables-nft -A INPUT -j ufw-user-input
        iptables-nft -A ufw-user-input -p tcp --dport 6783 -j ACCEPT""",
}


@pytest.mark.parametrize("rule", RULES)
def test_doctor_warns_of_an_input_drop_policy_unless_a_rule_opens_the_port(rule: str) -> None:
    script = f'iptables-nft -P INPUT DROP\n{RULES[rule]}\n"$0" -c "$1"'
    output = subprocess.check_output(("unshare", "--net", "sh", "-ec", script, sys.executable, CHECK), text=True)
    assert ("drops incoming packets" in output) == (rule == "none"), output
