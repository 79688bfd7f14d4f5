"""Turns targets (what a strategy asks to hold) into goals (the same in quantities), and updates them as orders fill."""
