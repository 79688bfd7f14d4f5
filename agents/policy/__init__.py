"""Fixed rules that several stages and the hosts apply alike, such as who may command a book and which changes it
takes.
"""
