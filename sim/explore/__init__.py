"""Campaigns: running many seeds in parallel, locally or on a cluster, and reporting their coverage."""
