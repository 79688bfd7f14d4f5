"""Every alert as a code and its facts. Programs read those; the sentence is made from them, for people alone.

To add an alert, add a row to the table of its subject, and raise it by its code: `desk.alert("paused", operator=…)` in
the desk, and `catalog.Alert` elsewhere. A fact that has one of several causes is a `Problem`, with a code and
facts of its own.

    rows      what a row has
    desk      the desk's alerts
    commands  the desk's answers to commands, and its refusals of other inputs
    workers   the alerts of the feeds, the gateway, the sequencer and the other workers
    problems  the causes that those alerts name
    catalog   all tables together, and the functions that make sentences from them
"""
