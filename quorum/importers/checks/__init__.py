"""Inspects archives: what they contain, their gaps and their faults."""
