"""The state of a book after any record of its log, as status, alerts, the page and the report show it."""
