"""Compares the orders that the goals call for with those that are working, and places and cancels."""
