"""Mutation testing: injects known bugs one at a time, and checks that the simulator or a named test detects each."""
