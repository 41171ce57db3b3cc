"""Defines the base class for the components of the agent's state machine (`Replica`), such as gossip.

A component overrides the hooks that it needs, and `Replica` calls the components in order. Its event and command
handlers are registered in `core/replica.py`. Handlers return nothing; they write facts (replicated records) and emit
effects (requests for I/O) through the `Context`. A component receives its dependencies in its constructor, or queries
`Context.network` and `Context.kernel`. It keeps what follows from the facts in a `Memo` or an `Index`
(`core.facts.derived`); CONTRIBUTING.md has the steps.

Source: the managers of Calico's Felix (`felix/dataplane/linux/int_dataplane.go`).
"""

from collections.abc import Iterable

from core.kernel.objects import KernelObject


class Component:
    """One component of a replica."""

    timers: tuple[str, ...] = ()
    """The name prefixes of this component's timers."""

    def timer(self, name: str) -> None:
        """Handle a timer whose name starts with one of `timers`."""

    def facts_changed(self) -> None:
        """React to changes in facts, sessions and paths.

        This is called after almost every event, so it must be cheap when nothing relevant has changed.
        """

    def desired_objects(self) -> Iterable[KernelObject]:
        """Return the desired host-level kernel objects, excluding container interfaces."""
        return ()
