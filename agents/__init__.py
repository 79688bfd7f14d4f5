"""The trading core: every decision, computed deterministically from the journal (a book's ordered inputs).

Start reading at `step.py`.
"""
