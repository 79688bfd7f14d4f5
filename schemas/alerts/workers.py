"""The alerts that workers raise outside the desk. No audit can reproduce them."""

from quorum.schemas.alerts.rows import AlertRow

WORKER_ALERTS: dict[str, AlertRow] = {}
