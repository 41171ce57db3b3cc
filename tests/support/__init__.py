"""Helpers that tests in several directories share: timeouts, polling, lab files, fake machines and downloads."""
