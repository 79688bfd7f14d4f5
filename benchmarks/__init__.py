"""The programs that print the figures in the docs. See README.md in this folder."""
