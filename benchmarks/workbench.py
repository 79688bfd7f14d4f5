"""Time the way from a file to two compared runs: `python -m benchmarks.workbench CSV`.

Only the mouse is used, without pauses. Picking a file in its dialog counts as two clicks, and so does a drop-down list.
"""

import argparse
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from playwright.sync_api import Page, expect

from tests.support.api.serving import serving
from tests.support.browser.browsing import card, chromium, new_page, visit, wait_until_drawn


def _replay(page: Page, runs: int, rule: str = "") -> int:
    if rule:
        page.get_by_label("Trade by").select_option(rule)
    page.get_by_role("button", name="Replay", exact=True).click()
    expect(card(page, "Latest runs").locator(".legend a")).to_have_count(runs)
    return 3 if rule else 1


def _two_runs(page: Page, prices: Path) -> None:
    began = time.monotonic()
    with page.expect_file_chooser() as dialog:
        page.get_by_label("Drop data files").click()
    dialog.value.set_files(prices)
    clicks = 3 + _replay(page, 1) + _replay(page, 2, "sma_cross")
    print(f"From {prices.name} to two compared runs: {clicks} clicks, {time.monotonic() - began:.1f} s.")


def _pictures(page: Page, root: Path, out: Path) -> None:
    def shoot(name: str) -> None:
        page.mouse.move(0, 0)
        page.evaluate("scrollTo(0, 0)")
        wait_until_drawn(page)
        page.screenshot(path=out / f"{name}.png")

    _replay(page, 3, "donchian_breakout")
    shoot("new")
    runs = ",".join(f"run:{each.stem}" for each in sorted(root.glob("*.yaml")))
    page.get_by_label("Trade by").select_option("rsi_reversion")
    for label, values in (("Buy", "20 to 45 by 5"), ("Leave", "50 to 70 by 5")):
        page.get_by_label("Vary", exact=True).select_option(label=label)
        page.get_by_label(f"Values of {label}").fill(values)
    page.get_by_role("button", name="Sweep 30 runs").click()
    page.emulate_media(color_scheme="dark")
    expect(card(page, "Heat map")).to_be_visible()
    shoot("sweep")
    page.get_by_role("button", name="Open row 1", exact=True).click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("row-1")
    page.emulate_media(color_scheme="light")
    visit(page, "books", runs=runs)
    expect(page.get_by_role("button", name="Buy", exact=True)).to_be_visible()
    shoot("runs")
    visit(page, "what-if", book=f"run:{next(root.glob('*-sma-cross.yaml')).stem}")
    page.get_by_label("Largest position").fill("10")
    page.get_by_role("button", name="Replay", exact=True).click()
    expect(card(page, "What came of it")).to_be_visible()
    shoot("compare")


def _main() -> None:
    parser = argparse.ArgumentParser(description="Time starting work in the web UI.")
    parser.add_argument("prices", type=Path, metavar="CSV", help="bars that `quorum import` reads without options")
    parser.add_argument("--pictures", type=Path, metavar="FOLDER", help="also take screenshots for docs/ui.md")
    arguments = parser.parse_args()
    with TemporaryDirectory() as folder, chromium() as browser:
        root = Path(folder)
        with serving(workspace=root) as server, new_page(browser) as page:
            server.log_in(page)
            wait_until_drawn(page)
            _two_runs(page, arguments.prices)
            if arguments.pictures:
                _pictures(page, root, arguments.pictures)


if __name__ == "__main__":
    _main()
