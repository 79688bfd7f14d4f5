"""The executor for real venues, as a pure state machine. Start reading at `core.py`."""
