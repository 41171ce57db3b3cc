"""Handles concurrent writes to the facts that any host may write: policies, namespace labels and services."""
