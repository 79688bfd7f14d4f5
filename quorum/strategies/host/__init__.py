"""Runs a strategy as ordinary Python, outside the desk of `agents.core`, and turns its answers into targets."""
