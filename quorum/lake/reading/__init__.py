"""Reads a book's log from a lake, without a broker."""
