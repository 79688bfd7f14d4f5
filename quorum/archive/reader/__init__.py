"""Reads archived events in one total order."""
