"""Where live books keep their events: on Kafka, or in a SQLite file. `event_log.py` is the interface of both."""
