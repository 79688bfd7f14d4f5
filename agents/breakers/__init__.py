"""Puts constraints on trading: for losses, for faults, for operators, and by the calendar."""
