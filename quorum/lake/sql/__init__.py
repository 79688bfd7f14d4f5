"""SQL access to a lake or a run: views of every topic and event, and the same tables for Athena."""
