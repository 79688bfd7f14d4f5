"""Marks that a drill leaves in its environment, by which a command knows that the money is not real."""

DRILL_ADDRESS = "QUORUM_DRILL"
"""Variable with the address of the drill that a shell has entered."""
DRILL_PREFIX = "drill-"
"""Start of the namespace of a drill."""
