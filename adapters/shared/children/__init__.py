"""The control protocol between the agent and the helper processes that outlive an agent restart."""
