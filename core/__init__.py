"""The agent's pure decision logic: events in, effects out. It uses no clock, randomness, network, disk or kernel."""
