"""Runs workers in threads and processes, restarts those that fail, reports their health, and shuts them down."""
