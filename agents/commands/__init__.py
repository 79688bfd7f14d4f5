"""What operators can do to a running book. `dispatch` lists the commands; see docs/guides/control.md."""
