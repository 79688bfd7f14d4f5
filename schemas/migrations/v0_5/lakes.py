"""Lakes up to 0.5.0, which did not store the name of their consumer group."""

GROUP = "archiver"
"""The one group of all archivers."""
