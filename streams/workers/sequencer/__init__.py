"""The journal: which records enter it, in which order, and with which time."""
