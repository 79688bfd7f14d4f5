"""The web UI, the REST and WebSocket API and the MCP servers. They read the log, and act only through commands."""
