"""Turns targets into goals, and keeps them up to date as orders fill and time passes."""
