"""Reads other programs' firewall rules, and evaluates them to give advice. The agent never acts on the result."""
