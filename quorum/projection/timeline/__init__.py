"""The log of one book in memory, with its prices and its state after any journal record."""
