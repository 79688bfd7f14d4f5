"""Measures how predictions turned out. See docs/outcomes.md."""
