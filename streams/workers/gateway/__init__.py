"""The model gateway: sends questions to models within their budgets and records every answer."""
