"""What operators can do to a running book. `dispatch` lists the commands; see docs/control.md."""
