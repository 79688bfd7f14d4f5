"""Measures how predictions turned out. See docs/voting.md."""
