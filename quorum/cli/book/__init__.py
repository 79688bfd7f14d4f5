"""Commands and loaders for books, their prompts and their models."""
