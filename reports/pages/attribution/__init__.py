"""Where the profit of a run came from. See docs/explaining.md."""
