"""Commands that run and judge experiments."""
