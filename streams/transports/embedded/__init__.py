"""One live book in one process, with its log in a SQLite file instead of on Kafka."""
