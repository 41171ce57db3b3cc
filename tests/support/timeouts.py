"""How long tests wait for something that must happen.

These limits only turn a hang into a failure. They are generous, so that a busy machine passes too, and a passing test
never waits for them. A duration that is part of what a test checks belongs in that test.
"""

UNIT_TIMEOUT_S = 20.0
"""For threads, child processes and loopback sockets in unit tests."""
TIMEOUT_S = 60.0
"""For real agents, kernels and daemons."""
REPAIR_TIMEOUT_S = 20.0
"""For repairs that a netlink event must trigger. A longer wait would let the 60 s sweep hide a missed event."""
SLOW_TIMEOUT_S = 120.0
"""For hosts that run several daemons, such as Kubernetes nodes."""
BOOT_TIMEOUT_S = 300.0
"""For hosts that boot systemd or another kernel."""
EMULATION_TIMEOUT_S = 1_800.0
"""For whole machines under QEMU without hardware virtualization."""
