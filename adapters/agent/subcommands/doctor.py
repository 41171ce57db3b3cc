"""The `weave doctor` subcommand: runs diagnostics on this host and prints the findings."""

import json
from collections.abc import Sequence
from dataclasses import asdict

from adapters.agent.doctor.host_checks import effective_settings
from adapters.agent.wiring import host
from adapters.shared.command_line import sanitize_for_terminal
from adapters.shared.last_launch import last_settings
from adapters.shared.problems import finding_text
from core.health.diagnostic import ERROR, INFO, OK, WARNING, Finding

SAME_CHECK_MAX = 10
"""The maximum number of findings printed per check: one firewall may block two hundred peers."""


def doctor(args: list[str]) -> int:
    """Print the problems, or with `--json` all findings; return 1 if a check failed."""
    # The doctor and a running agent both check the permissions of /etc/default/weave.
    findings = list(dict.fromkeys(host.diagnose_host(effective_settings(last_settings()))))
    print(
        json.dumps([asdict(finding) for finding in findings], indent=4)
        if args
        else sanitize_for_terminal(summary(findings))
    )
    return int(any(finding.verdict == ERROR for finding in findings))


def summary(findings: Sequence[Finding]) -> str:
    """Return the failures, then the warnings and suggestions, then the number of checks that passed."""
    text = ""
    for verdict in (ERROR, WARNING, INFO):
        for check in dict.fromkeys(finding.what for finding in findings):
            same = [finding for finding in findings if (finding.verdict, finding.what) == (verdict, check)]
            text += "".join(map(finding_text, same[:SAME_CHECK_MAX]))
            if len(same) > SAME_CHECK_MAX:
                text += finding_text(
                    Finding(verdict, check, f"{len(same) - SAME_CHECK_MAX} more; use --json to list all")
                )
    count = sum(finding.verdict == OK for finding in findings)
    return f"{text}{count} {'check is' if count == 1 else 'checks are'} ok"
