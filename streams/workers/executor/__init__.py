"""The executor for real venues."""
