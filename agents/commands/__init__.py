"""What operators can do to a running book. `agent` lists the commands; see docs/live.md."""
