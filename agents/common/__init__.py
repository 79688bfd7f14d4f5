"""Records, tables and arithmetic that the agents share."""
