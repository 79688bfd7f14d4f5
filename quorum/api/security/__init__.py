"""Who may do what: credentials and their scopes, the login, and the guard in front of every route."""
