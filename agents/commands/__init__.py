"""What operators can do to a running book. `stage.py` lists the commands; see docs/live.md."""
