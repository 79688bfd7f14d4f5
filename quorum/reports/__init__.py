"""Reads a log: the state of a book at any moment, the measures of a run, explanations, and the pages that show them."""
