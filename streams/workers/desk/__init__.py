"""The desk on Kafka: runs books, saves and restores their state, and changes their settings."""
