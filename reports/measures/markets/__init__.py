"""What a run did in each of its markets, and what those markets do that a replay does not model."""
