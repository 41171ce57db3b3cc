"""Limits the work of a view of policies, whose cost is the product of several numbers that users choose."""


class BudgetSpent(Exception):
    """The view must stop, and report what it has omitted."""


class Budget:
    """A number of steps. One step, such as comparing a label with a selector, takes a few microseconds at most."""

    def __init__(self, steps: int) -> None:
        self._steps_left = steps

    def spend(self, steps: int) -> None:
        """Account for work before it is done. Raises: BudgetSpent."""
        self._steps_left -= steps
        if self._steps_left < 0:
            raise BudgetSpent
