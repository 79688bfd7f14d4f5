"""What the models predicted and how well, read from the timeline of a book. Nothing here writes to a log."""
