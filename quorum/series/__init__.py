"""What a strategy file is made of, and how it is evaluated bar by bar."""
