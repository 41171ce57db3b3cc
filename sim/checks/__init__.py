"""The simulator's invariant checkers. `invariants` lists all invariants, and calls the other modules to check them."""
