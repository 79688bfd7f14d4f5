"""Decides who votes while a new model is tried."""
