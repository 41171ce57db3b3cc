"""Reports the effect of a file of policies before it is applied, for `weave policy apply`."""
