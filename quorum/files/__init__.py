"""Safe reading of files from untrusted sources, and atomic writing."""
