"""The simulator's reference model: what users and operators may rely on, given the responses that they received."""
