"""Commands for accounts at real venues."""
