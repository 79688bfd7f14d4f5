"""Every trading decision, as a deterministic function of the journal. Start reading at `step.py`."""
