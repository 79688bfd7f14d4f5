"""Turns data frames into an archive, so that a run on them can be audited like any other. See docs/python.md."""
