"""Commands for archives, lakes, event schemas and SQL queries."""
