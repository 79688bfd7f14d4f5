"""Trading accounts at exchanges and brokers."""
