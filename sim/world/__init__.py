"""The simulated world: hosts with clocks, disks and kernels, and the network between them."""
