"""Components that watch the kernel, the underlay, traffic and the sleeve, and report changes to the replica."""
