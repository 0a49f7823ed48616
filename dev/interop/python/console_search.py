"""Watches, stops and resumes a long search in Chromium, and copies values: console_search.py URL BOOTSTRAP PICTURES"""

import json
import os
import subprocess
import sys

from console import Chromium

# A quota slows the search down, so that it lasts however fast the binary is.
QUOTA = ["kafka-configs", "--alter", "--entity-type", "clients", "--entity-default"]
LARGE = json.dumps({"status": "FAILED", "lines": [{"sku": f"tea-{number}"} for number in range(1000)]})
FIRST = '{"order":  1, "status": "FAILED"}'
KEYS = "return [...document.querySelectorAll('.records .key')].map(cell => cell.innerText)"
VALUE_SHARE = "return document.querySelector('td.value').offsetWidth / document.querySelector('.records').offsetWidth"


def milena(bootstrap: str, tool: str, *arguments: str, lines: str = "") -> None:
    command = [os.environ["MILENA_BIN"], tool, "--bootstrap-server", bootstrap, *arguments]
    subprocess.run(command, input=lines, text=True, check=True, timeout=120, stdout=subprocess.DEVNULL)


def fill(bootstrap: str) -> None:
    milena(bootstrap, "kafka-topics", "--create", "--topic", "haystack", "--partitions", "1")
    filler = [f"other\t{'x' * 10_000}"] * 2000
    lines = "\n".join([f"first\t{FIRST}", *filler, f"last\t{LARGE}"])
    milena(bootstrap, "kafka-console-producer", "--topic", "haystack", "--reader-property", "parse.key=true", lines=lines)


def stop_and_resume(browser: Chromium, bootstrap: str) -> None:
    milena(bootstrap, *QUOTA, "--add-config", "consumer_byte_rate=400000")
    browser.open("/topics/haystack/records?from=oldest&contains=failed")
    browser.until(lambda: 0 < browser.run("return document.querySelector('progress').value") < 100)
    browser.sees("1 record found in")
    browser.picture("search-progress")
    browser.click("Stop")
    browser.sees("The search was stopped.")
    assert browser.run(KEYS) == ["first"]
    browser.picture("search-stopped")

    milena(bootstrap, *QUOTA, "--delete-config", "consumer_byte_rate")
    browser.click("Resume")
    browser.sees("There are no more records.")
    assert browser.run(KEYS) == ["last"]
    browser.until(lambda: "Stop" not in browser.text())


def copy(browser: Chromium) -> None:
    """The clipboard gets the whole value as it is stored, although the page truncates and indents it."""
    permissions = {"permissions": ["clipboardReadWrite", "clipboardSanitizedWrite"]}
    browser.ask("POST", "/goog/cdp/execute", {"cmd": "Browser.grantPermissions", "params": permissions})
    for path, expected, is_list in (("?contains=failed", LARGE, True), ("/0/0", FIRST, False)):
        browser.open(f"/topics/haystack/records{path}")
        browser.sees("There are no more records." if is_list else "List the records from here")
        browser.ask("POST", f"/element/{browser.element('.copy-value')}/click")
        browser.sees("Copied")
        assert browser.run("return navigator.clipboard.readText()") == expected
        assert not browser.run("return document.querySelector('.record[open]')")
    browser.picture("search-record")


def layout(browser: Chromium) -> None:
    browser.open("/topics/haystack/records?contains=failed")
    browser.sees("2 records found")
    assert "Header contains" not in browser.text()
    assert browser.run(VALUE_SHARE) > 0.5
    browser.run("document.querySelector('.record').open = true")
    browser.sees('"sku": "tea-1"\n')
    for width in (1280, 390):
        for dark in (False, True):
            browser.look(dark=dark, width=width)
            browser.picture(f"search-{width}-{'dark' if dark else 'light'}")
    browser.open("/topics/haystack/records?header=none")
    browser.sees("Header contains")
    assert browser.run("return document.documentElement.scrollWidth") <= 390
    browser.check()


def main() -> None:
    url, bootstrap, pictures = sys.argv[1:]
    fill(bootstrap)
    browser = Chromium(url, pictures, waits="none")
    try:
        stop_and_resume(browser, bootstrap)
        copy(browser)
        layout(browser)
    finally:
        browser.end()


if __name__ == "__main__":
    main()
