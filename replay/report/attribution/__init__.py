"""Where the profit of a run came from. See docs/attribution.md."""
