"""Masked questions: they hide from a model which instrument and which time it is asked about."""
