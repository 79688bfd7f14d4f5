"""Where live books keep their events: on Kafka, or in a SQLite file. `streams.event_log` is the interface of both."""
