"""MCP servers. Each is a client of `quorum serve`, and holds no Kafka credentials and no operator key."""
