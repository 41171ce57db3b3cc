"""Tests that the datapath behaves like a plain switch, by playing the same stories on weavenet and on a twin.

Known unicast bypasses the bridge and conntrack, while other traffic still relies on their state. Faults hide in the
combinations, which hand-written tests miss.

    layout, steps, situation        the ends, what a story consists of, and which steps are possible
    generate, makers, eras          from a seed to a story
    network, twin*, weavenet        the two networks
    stage, events, traffic/         what a step does, which is the same on both
    player, bystanders, accepted/   the comparison
    shrink, search                  from a difference to a short story, confirmed on fresh hosts
    stories/                        the shrunk stories of past faults
"""
