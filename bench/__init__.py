"""Benchmarks, mutation tests and the demo. These are developer tools; the product never imports them."""
