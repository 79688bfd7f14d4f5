"""Decides how much of the entries that the goals call for may be placed. Exits are never checked."""
