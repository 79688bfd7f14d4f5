"""Compares two runs event by event, and replays a run with changes: a what-if."""
