"""A stand-in for the nftables table that holds the ports of starting containers."""

from collections.abc import Sequence

from core.policy.coverage import CoveredStart


class FakePortHold:
    def __init__(self, *, is_left_over: bool = False) -> None:
        self.has_table = is_left_over
        self.starts: Sequence[CoveredStart] = ()
        self.has_programs = True
        """Whether the ports of the starting containers have their programs."""
        self.error: OSError | None = None

    def exists(self) -> bool:
        return self.has_table

    def update(self, starts: Sequence[CoveredStart]) -> list[CoveredStart]:
        if self.error:
            raise self.error
        self.starts, self.has_table = starts, bool(starts)
        return [start for start in starts if not (self.has_programs and start.has_policies)]
