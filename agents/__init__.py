"""The trading core: every decision, computed deterministically from the journal (a book's ordered inputs).

README.md lists the stages. Start reading at `step.py`.
"""
