"""Reads and writes what Quorum keeps in files: books, archives, cassettes, logs and the folders of runs."""
