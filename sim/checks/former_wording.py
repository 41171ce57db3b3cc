"""Translates messages into the wording of earlier versions, which stored scenario files quote in their expectations."""

from __future__ import annotations

from core.ipam.absences import CAVEAT

FORMER_WORDING = {
    " rejects this host: ": " does not let us in: ",
    " has exited": " has ended",
    " is in use by ": " is at ",
    "split, because hosts": "split, for hosts",
    "cannot agree how to divide ": "cannot agree who shares ",
    ": the quorum is ": ": ",
    ", and these hosts lost their journal and can no longer vote": (
        " must vote, and these may not any more, for they lost the journal with their earlier vote"
    ),
    "its containers still use ": "its containers keep ",
    "that other hosts now own, until they exit": "that belong to others now; this ends when they do",
    "another host now owns this host's ranges": "the ranges of this host are another's now",
    " is already removing ": " is removing ",
    ": 'weave status ipam' shows the progress": " already: 'weave status ipam' shows how far it is",
    "may have received addresses from it": "may own addresses that came from there",
    "minutes regardless, at the risk of duplicate addresses": "minutes without: addresses may then be used twice",
    "if they are also gone": "if they are dead, too",
}
"""Fragments of current messages, and their wording up to version 0.6.0."""


def former_wordings(line: str) -> tuple[str, ...]:
    """Return the forms that a line had in earlier versions. The oldest advise `weave rmpeer` without a caveat."""
    former = line
    for current, old in FORMER_WORDING.items():
        former = former.replace(current, old)
    return former, former.partition(CAVEAT)[0], line.partition(CAVEAT)[0]
