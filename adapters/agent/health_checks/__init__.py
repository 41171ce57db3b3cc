"""Checks the health of load-balancer backends (`weave service`), and whether local programs use a service's port."""
