"""The lake's files: their layout and columns, and the hash chain that verifies them."""
