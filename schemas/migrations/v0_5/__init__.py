"""Migrations of what was stored up to release 0.5.0."""
