"""Components that watch the kernel, the underlay, traffic and the userspace transport, and report changes as events."""
