"""Rolls out a new model in stages: it is measured against the model that it would replace before it may vote."""
