"""Market data and trading time: bars, frames of ticks, and calendars. It is pure, like the agents above it."""
