"""The desired kernel state as data, and the planner and reconciler that apply it."""
