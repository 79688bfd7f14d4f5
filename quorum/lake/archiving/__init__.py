"""Copies every topic from Kafka to the lake."""
