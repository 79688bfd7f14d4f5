"""Learns from closed trades which entries to refuse."""
