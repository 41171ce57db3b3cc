"""Helpers for the text of messages: how hosts are named, and how long lists are shortened."""
