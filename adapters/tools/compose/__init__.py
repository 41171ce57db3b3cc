"""`weave compose-up` and `weave compose-override`, which spread a Compose project over hosts."""
