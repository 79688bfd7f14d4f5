"""Turns runs and labeled texts into examples, and splits them without look-ahead."""
