"""The releases that have a sample, and the first release with each feature that stores something."""

COMMITS = {
    "0.1.0": "a99c73d9",
    "0.2.0": "11e4668e",
    "0.3.0": "c0070a8d",
    "0.4.0": "372e27d2",
    "0.5.0": "fcc6021f",
    "0.6.0": "7e4effb1",
    "0.7.0": "4c229e8c",
    "0.7.1": "01e0699a",
    "0.8.0": "84780272",
    "0.8.1": "9044625b",
    "0.8.2": "96953fa4",
    "0.9.0": "9127878f",
    "0.10.0": "da7dc5c9",
    "0.11.0": "99c593f9",
    "0.12.0": "feffd838",
    "0.13.0": "72cabf58",
    "0.14.0": "d2c1393a",
    "0.15.0": "5218a4f7",
    "0.16.0": "6704ba23",
    "0.17.0": "f90b59e2",
    "0.18.0": "66d4c8972",
}
"""Oldest first. For a version without a release commit, this is the last commit that has its number."""

FIRST_WITH = {
    # Before, the operator wrote /etc/default/weave and enabled the unit.
    "saved launch": "0.4.0",
    "join token": "0.5.0",
    # Before, the hosts reconnected unless the link stayed down for a while.
    "restart completes a separation": "0.5.0",
    "saved configuration": "0.7.0",
    "lock": "0.8.0",
    "compose-override": "0.8.1",
    "compose-up": "0.10.0",
    "published placement": "0.11.0",
    "claims": "0.17.0",
    # Earlier releases have these two as well, but their samples lack them.
    "IPv6": "0.18.0",
    "CNI": "0.18.0",
}


def has(version: str, feature: str) -> bool:
    """Return whether a release has a feature of `FIRST_WITH`."""
    return numbers(version) >= numbers(FIRST_WITH[feature])


def numbers(version: str) -> tuple[int, ...]:
    """Return a version in a form that sorts."""
    return tuple(map(int, version.split(".")))
