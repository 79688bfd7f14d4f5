"""Who may do what: credentials, the guard in front of every route, and the scopes that routes ask for."""
