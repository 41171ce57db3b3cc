"""The one writer of our nftables tables. It applies a `Table` in one transaction, and compares it with the kernel's.

A table is installed if the kernel has exactly its sets and chains, with their hooks, the policy `accept`, and the
comments of its rules in order. The elements of sets are values, which each feature reads back and compares itself.

Only `datapath.firewall.dns_relay` writes its table directly, because that table must belong to a netlink socket.
All functions can raise OSError.
"""

import errno
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from datapath.firewall import nftables, nftables_netlink
from datapath.firewall.nftables_netlink import ChainLayout, Layout
from datapath.firewall.table import Chain, Set, Table, comment_of, note_of, text_of


@dataclass(frozen=True, slots=True)
class Listing:
    """A table as the kernel has it."""

    layout: Layout
    items: list[dict[str, Any]]
    """The JSON objects that nft lists. `Any`: their form depends on their kind."""

    def matches(self, table: Table) -> bool:
        """Return whether the table has exactly these chains, rules and sets, with any elements."""
        return self.layout == layout_of(table)

    def notes(self, *chains: str) -> list[str]:
        """Return the notes of the rules in these chains, or in all."""
        chosen = (chain for name, chain in self.layout.chains.items() if name in chains or not chains)
        return [note for chain in chosen for note in map(note_of, chain.comments) if note]

    def elements(self, *names: str) -> list[Any]:
        """Return the elements of these sets or maps. `Any`: they are nft's JSON."""
        sets = (item.get("set") or item.get("map") for item in self.items)
        return [element for fields in sets if fields and fields["name"] in names for element in fields.get("elem", ())]


def apply(table: Table) -> None:
    """Create or replace a table, and keep the elements of the sets that ask for it."""
    has_kept_sets = any(item.is_kept for item in table.sets)
    installed = nftables_netlink.read_layout(table.family, table.name) if has_kept_sets else None
    if installed is None or installed.is_dormant:
        script = _replacement(table)
    else:
        script = "".join(_clearing(table, installed)) + render(table)
    try:
        nftables.apply(script, table.family, table.name)
    except nftables.ToolCrashError:
        # A newer nft wrote this table itself, for example from a saved ruleset.
        nftables.apply_without_reading(_replacement(table))
    _add_quoted_names(table)


def change(before: Table, after: Table) -> None:
    """Turn the installed table `before` into `after` in one transaction, and touch only what differs.

    Both may omit the elements that do not change. A chain must keep its hook, and a set its declaration.
    Raises: FileExistsError or FileNotFoundError if the kernel's table is not `before`.
    """
    place = _place(after)
    old_chains, old_sets = {it.name: it for it in before.chains}, {it.name: it for it in before.sets}
    new_chains, new_sets = {it.name: it for it in after.chains}, {it.name: it for it in after.sets}
    written = tuple(chain for chain in after.chains if chain != old_chains.get(chain.name))
    declared = tuple(replace(item, elements=()) for item in after.sets if item.name not in old_sets)
    script = [f"flush chain {place} {chain.name}\n" for chain in before.chains if chain != new_chains.get(chain.name)]
    if written or declared:
        script.append(render(replace(after, chains=written, sets=declared)))
    for item in before.sets:
        keys = (element.partition(" : ")[0] for element in _only_in(item, new_sets.get(item.name)))
        script.append(_element_command("delete", place, item.name, keys))
    for item in after.sets:
        # Unlike `add`, `create` fails if the element exists.
        script.append(_element_command("create", place, item.name, _only_in(item, old_sets.get(item.name))))
    script += [f"delete chain {place} {name}\n" for name in old_chains if name not in new_chains]
    script += [f"delete {item.keyword} {place} {name}\n" for name, item in old_sets.items() if name not in new_sets]
    nftables.apply("".join(script), after.family, after.name)


def add_element(family: str, table: str, name: str, element: str) -> None:
    """Add an element to a kept set. Raises: FileNotFoundError without the set."""
    nftables.apply(_element_command("add", f"{family} {table}", name, (element,)), family, table)


def delete_element(family: str, table: str, name: str, element: str) -> None:
    """Delete an element of a kept set. Raises: FileNotFoundError without the element."""
    nftables.apply(_element_command("delete", f"{family} {table}", name, (element,)), family, table)


def remove(family: str, name: str) -> bool:
    """Remove a table; return whether it existed."""
    # A failing deletion would make the kernel wait for an RCU grace period.
    return exists(family, name) and nftables_netlink.delete_table(family, name)


def exists(family: str, name: str) -> bool:
    """Return whether the kernel has a table of this name. This starts no process."""
    return nftables_netlink.has_table(family, name)


def is_installed(table: Table) -> bool:
    """Return whether the kernel has a table, with any elements. This starts no process."""
    return nftables_netlink.read_layout(table.family, table.name) == layout_of(table)


def read(family: str, name: str) -> Listing | None:
    """Return a table with its elements; None if it does not exist. One that crashes nft is returned as empty."""
    layout = nftables_netlink.read_layout(family, name)
    items = None if layout is None else nftables.list_table(family, name)
    if layout is None or items is None:
        return None
    return Listing(layout if items else Layout({}, {}), items)


def check(table: Table) -> None:
    """Check that nft and the kernel accept a table. Changes nothing."""
    nftables.check(_replacement(table))


def is_supported(table: Table) -> bool:
    """Return False if nft is missing, or the kernel lacks a feature that a table needs. Changes nothing."""
    try:
        check(table)
    except OSError as error:
        if error.errno in (errno.ENOENT, *nftables.LACKING):
            return False
        raise
    return True


def layout_of(table: Table) -> Layout:
    """Return what the kernel reports for a table that is installed."""
    chains = {chain.name: _chain_layout(table.family, chain) for chain in table.chains}
    return Layout(chains, {item.name: item.keyword for item in table.sets})


def render(table: Table) -> str:
    """Return the definition of a table in nft's syntax."""
    lines = [f"table {_place(table)} {{"]
    for item in table.sets:
        elements = ", ".join(element for element in item.elements if not _has_quote(element))
        content = f" elements = {{ {elements} }};" if elements else ""
        lines.append(f"\t{item.keyword} {item.name} {{ {item.declaration};{content} }}")
    for chain in table.chains:
        lines.append(f"\tchain {chain.name} {{")
        if hook := chain.hook:
            lines.append(f"\t\ttype {hook.kind} hook {hook.name} priority {hook.priority}; policy accept;")
        lines += (f'\t\t{text_of(rule)} comment "{comment_of(rule)}"' for rule in chain.rules)
        lines.append("\t}")
    return "\n".join((*lines, "}\n"))


def _place(table: Table) -> str:
    return f"{table.family} {table.name}"


def _replacement(table: Table) -> str:
    return f"add table {_place(table)}\ndelete table {_place(table)}\n{render(table)}"


def _clearing(table: Table, installed: Layout) -> Iterator[str]:
    """Yield the commands that leave only the kept elements, and the sets and empty chains that `table` has too."""
    place, wanted = _place(table), layout_of(table)
    kept = [item.name for item in table.sets if item.is_kept]
    yield f"flush table {place}\n"
    for name, keyword in installed.sets.items():
        if name not in kept:
            # The elements of a map may refer to chains.
            yield f"flush {keyword} {place} {name}\n"
        if name not in wanted.sets:
            yield f"delete {keyword} {place} {name}\n"
    for name, chain in installed.chains.items():
        if name not in wanted.chains or chain.header != wanted.chains[name].header:
            yield f"delete chain {place} {name}\n"


def _chain_layout(family: str, chain: Chain) -> ChainLayout:
    return ChainLayout(nftables_netlink.header_of(family, chain.hook), tuple(map(comment_of, chain.rules)))


def _only_in(item: Set, other: Set | None) -> list[str]:
    known = dict.fromkeys(other.elements if other else ())
    return [element for element in item.elements if element not in known]


def _element_command(verb: str, place: str, name: str, elements: Iterable[str]) -> str:
    text = ", ".join(elements)
    return f"{verb} element {place} {name} {{ {text} }}\n" if text else ""


def _has_quote(element: str) -> bool:
    """Return whether an element is a quoted device name that contains a quote, which nft's syntax cannot escape."""
    return '"' in element[1:-1]


def _add_quoted_names(table: Table) -> None:
    """Add the elements that only JSON can express. Other programs choose such names for their devices."""
    for item in table.sets:
        if names := [element[1:-1] for element in item.elements if _has_quote(element)]:
            nftables.add_strings(table.family, table.name, item.name, names)
