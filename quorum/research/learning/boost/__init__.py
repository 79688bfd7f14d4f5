"""Trains gradient-boosted trees as the rule of a book."""
