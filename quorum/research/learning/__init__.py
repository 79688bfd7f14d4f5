"""Trains models of your own from the log, and measures them before they vote."""
