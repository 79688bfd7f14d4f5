"""Controls the Python process itself: compilation, garbage collection, the import path, signals and threads."""
