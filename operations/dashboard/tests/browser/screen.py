"""What the tests do on the page."""

from playwright.sync_api import Locator, Page, expect
from support import TESTS

AXE = (TESTS / "node_modules/axe-core/axe.min.js").read_text()
VIOLATIONS = """async () => (await axe.run({resultTypes: ["violations"], preload: false}))
    .violations.map(({id, nodes}) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`)"""


def go(page: Page, section: str) -> None:
    page.get_by_role("navigation", name="Sections").get_by_role("link", name=section).click()
    expect(page.get_by_role("heading", level=1)).to_have_text(section)


def press(within: Page | Locator, name: str) -> None:
    within.get_by_role("button", name=name, exact=True).first.click()


def sees(page: Page, text: str) -> None:
    expect(page.get_by_text(text).first).to_be_visible()


def check_accessibility(page: Page) -> None:
    """Runs axe on a light desktop and on a dark phone. Neither may scroll sideways."""
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE)
    for width, scheme in [(390, "dark"), (1280, "light")]:
        page.set_viewport_size({"width": width, "height": 800})
        page.emulate_media(color_scheme=scheme)
        assert page.evaluate(VIOLATIONS) == [], (width, scheme)
        assert page.evaluate("document.documentElement.scrollWidth") <= width
