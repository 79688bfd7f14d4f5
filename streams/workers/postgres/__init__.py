"""Copies the log's events into PostgreSQL tables for querying. Nothing in Quorum reads them back."""
