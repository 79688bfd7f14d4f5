"""Lifts what earlier releases stored to today's form, so that all other code sees only that form.

Each subpackage is named after the last release that wrote a form, and has one module for each subject. Readers call
the modules beside this file, once, at the moment of reading. A migration does no I/O.
"""
