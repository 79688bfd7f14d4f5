"""Runs a strategy as ordinary Python, outside the desk, and turns its answers into targets."""
