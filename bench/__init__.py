"""Benchmarks. The product never imports them."""
