"""The lake: archives, restores, exports and replays topics."""
