"""How Quorum shows things to people: numbers and times, tables, progress bars, and safe terminal output."""
