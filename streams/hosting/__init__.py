"""Assembles the processes that run live books, on Kafka or on an embedded log."""
