"""Commands that train models of your own and manage their versions."""
