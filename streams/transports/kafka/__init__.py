"""Kafka: connection settings, permissions, and reading and writing records."""
