"""Connects the agent's components to each other and to the kernel. No other adapter imports `datapath`."""
