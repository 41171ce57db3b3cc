"""The actions that can be applied to a simulated world, both faults and workload, and their random generators.

In generated runs, a host loses its journal only while others hold its facts. One that dials no peer is restored only if
it has given no addresses away since the backup.
"""
