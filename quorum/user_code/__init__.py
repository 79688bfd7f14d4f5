"""The Python files and model weights that a book names: identifying them, and deciding whether they may run."""
