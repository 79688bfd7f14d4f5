"""Writes topics from the lake back to Kafka."""
