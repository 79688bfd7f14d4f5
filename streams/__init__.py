"""The live host: runs the agents on Faust and Kafka, or on SQLite. It moves bytes, and decides nothing.

app.py         the Faust application, which lists its agents
agents/        one file for each Faust agent; start reading here
workers/       one folder for each role: feeds, sequencer, strategy, desk, gateway, executors, lake, alerts
transports/    where events are kept: Kafka, or one SQLite file
event_log.py   the interface of both transports, for commands, feeds and viewers
supervisor/    threads, child processes, restarts, shutdown and monitoring
hosting/       assembles a process from some workers and one transport
ops/           what operators see and send: status, commands and exports
rehearsal/     replays an archive through the live workers
"""
