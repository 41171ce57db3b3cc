"""The fake kernel's model of a container end that belongs to its runtime; see `datapath/devices/runtime_owned.py`.

The kernel's objects show such an interface as the agent has configured it. This is what it really has.
"""

from dataclasses import dataclass, field

from core.kernel.objects import ContainerAddress, ContainerLinkUp, ContainerRoute
from core.kernel.plan import Key
from core.ordered_set import OrderedSet

InnerObject = ContainerAddress | ContainerLinkUp | ContainerRoute


@dataclass(slots=True)
class RuntimeOwnedEnd:
    """One container end. A runtime may assign to `name` and `mac`, and call `delete`."""

    name: str
    mac: str
    objects: OrderedSet[InnerObject] = field(default_factory=OrderedSet)
    taken: OrderedSet[Key] = field(default_factory=OrderedSet)
    """The objects that were missing when the agent withdrew them."""

    def create(self, item: InnerObject) -> None:
        """Add an object for the agent, unless the runtime has taken it, or has set the link down."""
        is_up = any(isinstance(other, ContainerLinkUp) for other in self.objects)
        if item.key not in self.taken and (is_up or not isinstance(item, ContainerRoute)):
            self.objects.add(item)

    def withdraw(self, item: InnerObject) -> None:
        """Remove an object for the agent."""
        if item in self.objects:
            self.delete(item)
        else:
            self.taken.add(item.key)

    def delete(self, item: InnerObject) -> None:
        """Delete an object. The routes go with the last IPv4 address, and when the link goes down."""
        self.objects.discard(item)
        has_ipv4 = any(isinstance(other, ContainerAddress) and other.is_ipv4 for other in self.objects)
        was_last_ipv4 = isinstance(item, ContainerAddress) and item.is_ipv4 and not has_ipv4
        if was_last_ipv4 or isinstance(item, ContainerLinkUp):
            self.objects = OrderedSet(other for other in self.objects if not isinstance(other, ContainerRoute))
