"""`quorum ops drill`: incidents to practise the runbook on. `incidents.py` has one for each page."""
