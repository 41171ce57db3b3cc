"""Mutation testing of the simulator: injects known bugs one at a time, and checks that the simulator finds them."""
