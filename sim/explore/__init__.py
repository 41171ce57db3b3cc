"""Campaigns: many simulations, one per random seed, run in parallel locally or on a cluster, with their coverage."""
