"""Checks the health of load-balancer backends (`weave service`), and detects the ports that local programs use."""
