"""Lifts what the folder of a sweep says about it."""

from quorum.schemas.migrations.v0_6 import studies as v0_6

was_interrupted = v0_6.was_interrupted
