"""Reads a log: the measures of a run, explanations, and pages."""
