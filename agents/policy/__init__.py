"""Fixed rules that several stages and the runners apply alike, such as who may command a book."""
