"""Swagger UI works under the content security policy, without another host."""

from __future__ import annotations

from playwright.sync_api import Page, expect

from tests.api.serving import Server


def test_the_reference_sends_requests_with_the_browsers_login(tab: Page, server: Server) -> None:
    server.log_in(tab)
    page = tab.context.new_page()
    page.goto(f"{server.url}/docs")
    page.locator('[data-path="/api/v1/me"]').click()
    page.get_by_role("button", name="Try it out").click()
    page.get_by_role("button", name="Execute").click()
    expect(page.locator(".live-responses-table")).to_contain_text("web:ann")
