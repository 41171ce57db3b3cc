"""The actions that can be applied to a simulated world, both faults and workload, and their random generators."""
