"""Decides where the services of a Compose project and their data belong."""
