"""Gymnasium environments in which a policy trades a book. `import quorum.gym` registers them."""
