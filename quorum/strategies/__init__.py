"""Users' strategy files: loaded if trusted, and run beside the desk. Also the rules that come with Quorum."""
