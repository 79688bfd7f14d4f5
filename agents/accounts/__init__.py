"""The book's cash, positions and equity, in exact decimals."""
