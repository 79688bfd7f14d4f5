"""Work that a page starts: the folder that it may use, the commands that a form stands for, and their processes."""
