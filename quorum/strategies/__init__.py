"""Users' strategy files: checked for purity, loaded and compiled. Also the rules that come with Quorum."""
