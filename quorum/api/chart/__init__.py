"""What the page of a book draws: candles with events, the indicators of its rule, and its round trips."""
