"""Pages and tables written for a finished run, a sweep or an archive."""
