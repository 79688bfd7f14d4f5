"""Voters that take steps before they answer: programs, and hosted models with tools."""
