"""Measures of a finished run: its performance, its costs, and why it did not trade."""
