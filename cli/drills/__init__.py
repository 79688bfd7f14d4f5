"""`quorum drill`: incidents to practise the runbook on. `incidents.py` has one for each page."""

ADDRESS = "QUORUM_DRILL"
"""Variable with the address of the drill that a shell has entered."""
