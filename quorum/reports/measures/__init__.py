"""Measures of a finished run: its performance, its costs, and its caveats."""
