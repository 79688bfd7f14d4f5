"""Tables of how predictions turned out, with intervals. See docs/outcomes.md."""
