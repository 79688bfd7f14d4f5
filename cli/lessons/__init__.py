"""Commands that learn from closed trades."""
