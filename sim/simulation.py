"""A simulated world, the scenario that it plays, and what its users were promised.

`apply` carries out actions. Generators ask which actions make sense just now, actions ask whether they may take place,
checks read what is expected. What goes beyond the promises does not take place unless the scenario allows it: a disk is
lost or set back only while all others hold what was on it; only a machine without power may be called dead.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from core.effects import Answer, Ok
from core.events import Command, CommandReceived
from core.kernel.plan import EXPOSED
from core.replica import Replica
from sim.action import Action, action_name
from sim.expected.state import ExpectedState, Pending, User
from sim.scenario import Scenario
from sim.world.api_server import ApiServer
from sim.world.host import Host
from sim.world.names import netns_of
from sim.world.world import World

USERS_MAX = 80
"""Per host: more say nothing new."""


class Simulation:
    """A world and what is expected of it."""

    def __init__(self, world: World, scenario: Scenario) -> None:
        self.world = world
        self.scenario = scenario
        self.expected = ExpectedState.of(len(world.hosts))
        self.leftovers: dict[tuple[int, str], None] = {}
        """Containers of agents of long ago, by host, which nobody knows any more."""
        self.moving: dict[str, None] = {}
        """IP addresses that have come to containers which were on the network already."""
        self.api_server = ApiServer(world, tuple(host.cluster for host in scenario.hosts)) if scenario.cluster else None
        """None if the hosts are no nodes of a cluster."""
        self.called_dead: dict[str, None] = {}
        """Peers that operators have had removed."""
        self.reinstalled: dict[int, None] = {}
        """Hosts that were reinstalled."""
        self.former_names: dict[str, None] = {}
        """Peer names that reinstalled hosts have no more."""
        self.is_over = False
        """Faults have ended: a host that goes down comes back."""
        self.done: dict[str, int] = {}
        """How often each kind of action took place, by name."""
        self.on_applied: Callable[[Action], None] | None = None
        """Called after each action that took place."""

    def apply(self, action: Action) -> bool:
        """Let something happen now; say whether it made sense and took place."""
        took_place = action.apply(self)
        self.world.tunnels.look()
        if took_place:
            name = action_name(action)
            self.done[name] = self.done.get(name, 0) + 1
            # These words are part of the hash of every trace.
            self.world.trace.add(self.world.now_us, "stage", repr(action))
            if self.on_applied is not None:
                self.on_applied(action)
        return took_place

    # What generators ask.

    def up(self) -> list[Host]:
        """Return the hosts whose agents run."""
        return [host for host in self.world.hosts if host.replica is not None]

    def is_known(self, host: Host) -> bool:
        """Say whether a host without memory finds others who have theirs: none has just lost it, or is still asking."""
        others = (other for other in self.world.hosts if other is not host)
        return self.can_call(host) and all(self.has_memory(other) for other in others)

    def has_memory(self, host: Host) -> bool:
        """Say whether a host knows what others know, or has it on its disk, and is not about to forget it."""
        is_leaving = any(pending.kind == "reset" for pending in self.expected.pending[host.index].values())
        knows = not host.disk.has_forgotten if host.replica is None else self.has_agreed(host)
        return knows and not is_leaving

    def may_lose_state(self, host: Host) -> bool:
        """Say whether a host may lose its memory: others have it, or nobody needs it yet."""
        return self.is_remembered(host) or self.is_dispensable(host)

    def is_dispensable(self, host: Host) -> bool:
        """Say whether a host may forget how it voted: all have heard all it said, and most who vote keep their memory.

        What is still under way to somebody would come after its next life has found that nobody knows of it.
        """
        replicas = {other.index: other.replica for other in self.world.hosts if isinstance(other.replica, Replica)}
        if len(replicas) < len(self.world.hosts) or not self.can_call(host):
            return False
        me = replicas[host.index].facts.me
        for replica in replicas.values():
            if (
                replica.allocator.ring is not None
                or not replica.mesh.in_sync
                or me not in replica.store.incarnations(me.peer)
            ):
                return False
            if replica.store.seq(me) != replicas[host.index].store.seq(me):
                return False
        members = [replicas[index] for index in self.scenario.members() if index != host.index]
        return sum(replica.facts.me.incarnation == 1 for replica in members) > len(replicas) // 2

    def is_remembered(self, host: Host) -> bool:
        """Say whether everything this host has said is held by all others, and it will hear of it again."""
        return self.is_known(host) and self.is_in_agreement()

    def is_in_agreement(self) -> bool:
        """Say whether there are several hosts, and all run, hold the same facts, and have a ring."""
        hosts = self.world.hosts
        roots = {host.replica.store.digest.root: None for host in hosts if host.replica is not None}
        return len(hosts) > 1 and len(roots) == 1 and all(map(self.has_agreed, hosts))

    def has_agreed(self, host: Host) -> bool:
        """Say whether a host knows what others know, and who shares the range.

        A voter that forgets its vote would hold up the agreement for ever: consensus needs its acceptors' memory.
        """
        replica = host.replica
        return isinstance(replica, Replica) and replica.mesh.in_sync and replica.allocator.ring is not None

    def can_call(self, host: Host) -> bool:
        """Say whether a host finds others by itself: somebody it dials is there to be called."""
        network, index = self.world.network, host.index
        return any(
            network.nat(target) is None
            and not network.is_permanently_blocked(index, target)
            and not network.is_permanently_blocked(target, index)
            for target in self.scenario.hosts[index].targets
        )

    def idle_users(self, host: Host, *, is_attached: bool) -> list[User]:
        """Return the users of a host that have addresses and wait for nothing; not the host itself."""
        busy = {pending.user: None for pending in self.expected.pending[host.index].values()}
        return [
            user
            for user in self.expected.users[host.index].values()
            if user.is_attached == is_attached and user.addresses and user.name not in (*busy, EXPOSED[0])
        ]

    # What actions ask.

    def may_start(self, host: Host) -> bool:
        """Say whether an agent may start.

        One without memory does only where somebody is there who remembers for it; none does on a disk that it cannot
        write.
        """
        if host.disk.is_read_only:
            return False
        is_lonely = any(other.replica is None for other in self.world.hosts if other is not host)
        return not (host.disk.has_forgotten and is_lonely) or "amnesia" in self.scenario.allow

    def operate(self, host: Host, command: Command) -> bool:
        """Let an operator command something; say whether anybody hears it."""
        if host.replica is None:
            return False
        self.command(host, "", "operate", command)
        return True

    def command(self, host: Host, user: str, kind: str, command: Command, address: str = "") -> None:
        """Command something on behalf of a user, and enter the request."""
        if host.replica is not None:
            self.world.apply(host, CommandReceived(self.new_request(host, user, kind, address), command))

    def new_request(self, host: Host, user: str, kind: str, address: str = "", label: str = "") -> Any:
        """Enter a request and return its number. Any: a RequestId, which only events need to know."""
        request = host.next_request()
        self.expected.ask(host.index, request, Pending(user, kind, self.world.now_us, address, label))
        return request

    def new_user(self, host: Host, name: str, *, is_attached: bool) -> bool:
        """Enter a user, if there is room and the name is free."""
        users = self.expected.users[host.index]
        if host.replica is None or name in users or len(users) >= USERS_MAX:
            return False
        users[name] = User(name, is_attached)
        return True

    def is_idle(self, host: Host, name: str, *, is_attached: bool) -> bool:
        """Say whether a user is there, has addresses and waits for nothing, and an agent is there to be asked."""
        return host.replica is not None and self.is_settled(host, name, is_attached=is_attached)

    def is_settled(self, host: Host, name: str, *, is_attached: bool) -> bool:
        """Say whether a user is there, has addresses and waits for nothing."""
        user = self.expected.users[host.index].get(name)
        if user is None or user.is_attached != is_attached or not user.addresses:
            return False
        return not self.expected.is_busy(host.index, name)

    # What the checks pass on.

    def answered(self, host: Host, answer: Answer, *, is_unaware: bool) -> tuple[str, ...]:
        """Enter an answer; return the addresses newly given with it. Raises: Violation."""
        ring = host.replica.allocator.ring if isinstance(host.replica, Replica) else None
        ring_id = "" if ring is None else ring.ring_id
        expected = self.expected
        pending, addresses = expected.answered(host.index, host.name, answer, ring=ring_id, is_unaware=is_unaware)
        if pending.kind == "reset" and isinstance(answer.reply, Ok):
            self.world.schedule(0, lambda: self._end_host(host))
        if pending.kind == "shut-down":
            self.world.schedule(0, lambda: self._power_off(host))
        return addresses

    def crashed(self, host: Host) -> None:
        """Forget the requests of a host that went down; with its power, its containers have gone, too."""
        self.expected.crashed(host.index)
        if host.disk.has_forgotten:
            # The disk had lied: who sees a machine lose its memory relies on nothing that it had given.
            self.expected.names.forget(host.index)
            self.expected.services.forget(host.index)
            for name in tuple(self.expected.users[host.index]):
                self.expected.release_all(host.index, name)
                self.world.end_netns(host, name)
        for user in tuple(self.expected.users[host.index].values()):
            if user.is_attached and netns_of(user.name) not in host.netns:
                self.expected.release_all(host.index, user.name)
                self.world.end_netns(host, user.name)

    def _power_off(self, host: Host) -> None:
        """Finish a shutdown. After faults have ended, it is a reboot."""
        if host.replica is not None:
            self.world.crash(host, power=True)
            if self.is_over:
                self.world.start(host)

    def _end_host(self, host: Host) -> None:
        """Finish a reset: agent, kernel and memory are gone; containers live on."""
        if host.replica is not None:
            containers = dict(host.netns)
            self.world.crash(host, power=True)
            host.netns.update(containers)
            host.disk.wipe()
            if self.is_over:
                self.world.start(host)
