"""Builds the status of the sample hosts from their facts alone."""

import random

from core.config import Config
from core.views.past_status import Past
from tests.unit.core.views.topology_map.facts import CONFIG, Hosts


def past_of(hosts: Hosts, settings: Config = CONFIG) -> Past:
    return Past(settings, [hosts.store.delta_for(origin, 0) for origin in hosts.store.origins()], 0, random.Random(0))
