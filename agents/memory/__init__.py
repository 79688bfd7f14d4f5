"""What a book remembers of its closed trades."""
