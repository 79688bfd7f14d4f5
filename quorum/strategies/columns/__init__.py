"""Strategies over columns: functions from a frame of bars to a signal or to weights. See docs/python.md."""
