"""What a book remembers of its closed trades, and the lessons that it draws from them."""
