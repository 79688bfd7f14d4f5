"""Importers of external recordings into an archive. Every row that is dropped is counted in a report."""
