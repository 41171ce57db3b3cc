"""The test suite. Modules import each other by full name, such as `from tests.support.waiting import eventually`."""
