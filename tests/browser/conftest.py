"""A browser for the tests of the web UI. Those of live books are in tests/integration/test_browser.py.

Without `chromium` or `firefox-esr` on the PATH, its tests are skipped; with QUORUM_REQUIRE_BROWSER=1 they fail.
"""

from tests.support.api.fixtures import ask_folder, book, client, run, server
from tests.support.browser.fixtures import browser, complaints, firefox, tab

__all__ = ["ask_folder", "book", "browser", "client", "complaints", "firefox", "run", "server", "tab"]
