"""Drives the console in Chromium like a user: console.py pages|many URL PICTURES"""
import base64
import json
import os
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

WAIT_S = 20
ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
TAB, ENTER = "\ue004", "\ue007"
MARKUP = "<img src=x onerror=\"document.title='harmed'\">"
PICK_DATE = """const picker = document.querySelector('[type=datetime-local]');
    picker.value = arguments[0];
    picker.dispatchEvent(new Event('input', {bubbles: true}))"""
# The zone is not UTC, and its distance from UTC is no whole number of hours.
ZONE = "Asia/Kolkata"
ARGUMENTS = ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--disable-background-networking",
             "--disable-component-update", "--no-first-run", "--window-size=1280,900"]


class Chromium:
    """A browser, by the WebDriver protocol."""

    def __init__(self, url, pictures, waits="eager"):
        """`waits="none"` is for pages that never end."""
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            port = free.getsockname()[1]
        self.driver = subprocess.Popen(["chromedriver", f"--port={port}"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                                       env={**os.environ, "TZ": ZONE})
        self.url, self.pictures, self.base = url, Path(pictures), f"http://127.0.0.1:{port}"
        self.until(lambda: self.ask("GET", "/status")["ready"])
        wanted = {"browserName": "chrome", "goog:chromeOptions": {"args": ARGUMENTS}, "goog:loggingPrefs": {"browser": "ALL"},
                  "pageLoadStrategy": waits}
        session = self.ask("POST", "/session", {"capabilities": {"alwaysMatch": wanted}})
        self.base += f"/session/{session['sessionId']}"

    def ask(self, method, path, body=None):
        data = None if method == "GET" else json.dumps(body or {}).encode()
        request = urllib.request.Request(self.base + path, data, {"Content-Type": "application/json"}, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60) as answer:
                return json.load(answer)["value"]
        except urllib.error.HTTPError as error:
            raise RuntimeError(json.load(error)["value"]["message"].splitlines()[0]) from None

    def until(self, done):
        """Waits until it is true, or fails as it fails last."""
        end = time.monotonic() + WAIT_S
        while True:
            try:
                found = done()
                if found:
                    return found
                why = "it did not come"
            except (RuntimeError, OSError) as error:
                why = str(error)
            if time.monotonic() > end:
                self.picture("failed")
                raise SystemExit(f"{why}\n{self.text()}")
            time.sleep(0.05)

    def open(self, path):
        self.ask("POST", "/url", {"url": self.url + path})

    def run(self, script, *arguments):
        return self.ask("POST", "/execute/sync", {"script": script, "args": list(arguments)})

    def text(self):
        return self.run("return document.body.innerText")

    def sees(self, text):
        self.until(lambda: text in self.text() or None)

    def element(self, selector, by="css selector"):
        return self.until(lambda: self.ask("POST", "/element", {"using": by, "value": selector})[ELEMENT])

    def click(self, text):
        """A link or button with this text."""
        found = self.element(f"//a[normalize-space()='{text}']|//button[normalize-space()='{text}']", "xpath")
        self.ask("POST", f"/element/{found}/click")

    def type(self, name, text):
        found = self.element(f"[name='{name}']")
        self.ask("POST", f"/element/{found}/clear")
        self.ask("POST", f"/element/{found}/value", {"text": text})

    def choose(self, name, option):
        self.ask("POST", f"/element/{self.element(f'[name={name}] option[value={option}]')}/click")

    def keys(self, keys):
        actions = [action for key in keys for action in ({"type": "keyDown", "value": key}, {"type": "keyUp", "value": key})]
        self.ask("POST", "/actions", {"actions": [{"type": "key", "id": "keys", "actions": actions}]})

    def picture(self, name):
        (self.pictures / f"{name}.png").write_bytes(base64.b64decode(self.ask("GET", "/screenshot")))

    def look(self, dark=False, width=1280, height=900):
        scheme = {"features": [{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}]}
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 800}
        for command, parameters in (("setEmulatedMedia", scheme), ("setDeviceMetricsOverride", size)):
            self.ask("POST", "/goog/cdp/execute", {"cmd": f"Emulation.{command}", "params": parameters})

    def log(self):
        """The messages since the previous call."""
        return self.ask("POST", "/se/log", {"type": "browser"})

    def check(self):
        """Nothing was refused by the page's policy, no script failed, and no other host was asked."""
        wrong = [entry["message"] for entry in self.log() if entry["level"] == "SEVERE"]
        others = self.run("return performance.getEntriesByType('resource').map(e => e.name).filter(n => !n.startsWith(location.origin))")
        if wrong or [other for other in others if not other.startswith("data:")]:
            raise SystemExit(f"the page did what it must not: {wrong} {others}")

    def end(self):
        try:
            self.ask("DELETE", "")
        except (RuntimeError, OSError) as error:
            print(f"  the browser did not end by itself: {error}")
        self.driver.terminate()
        self.driver.wait()


def topics(browser):
    browser.open("/")
    browser.sees("Brokers")
    browser.picture("cluster")
    browser.click("Topics")
    browser.click("Create a topic")
    browser.type("topic", "orders")
    browser.type("partitions", "3")
    browser.choose("retention", "'259200000'")
    browser.type("replicas", "9")
    browser.click("Create")
    browser.element("[role=alert]")
    browser.picture("new-topic")
    browser.log()  # The browser logs the status of the rejected form.
    browser.type("replicas", "1")
    browser.sees("--create --topic orders --partitions 3 --replication-factor 1 --config retention.ms=259200000")
    browser.click("Create")
    browser.sees("The topic orders was created.")
    browser.click("Configuration")
    browser.click("retention.ms")
    browser.type("value", "1 day")
    browser.sees("--add-config retention.ms=86400000")
    browser.click("Set")
    browser.sees("once they are older than 1 day")
    browser.click("Change it")
    browser.sees("retention.ms was set to 86400000 (1 day).")
    browser.picture("configuration")
    browser.check()


def records(browser):
    for number in range(3):
        browser.open("/topics/orders/new-record")
        browser.type("key", f"customer {number}")
        browser.type("header-name", "source")
        browser.type("header-value", "console")
        browser.type("value", MARKUP if number == 1 else json.dumps({"order": number, "items": ["tea", "cup"]}))
        browser.picture("new-record")
        browser.click("Send")
        browser.sees("The record was written at offset")
    browser.sees(MARKUP)
    browser.sees('"order": 2')
    if "harmed" in browser.run("return document.title"):
        raise SystemExit("a record has run a script")
    browser.picture("records")
    browser.type("contains", "tea")
    browser.type("key", "CUSTOMER 2")
    browser.click("Show")
    browser.sees("1 record found in 3 scanned")
    browser.check()


def live(browser):
    """A record comes onto an open page."""
    reader = Chromium(browser.url, browser.pictures, waits="none")
    try:
        reader.open("/topics/orders/records?from=live")
        reader.sees("Partition\tOffset")
        browser.open("/topics/orders/new-record")
        browser.type("value", "just now")
        browser.click("Send")
        browser.sees("The record was written at offset")
        reader.sees("just now")
        # The script runs although the page has not ended.
        reader.sees(" +05:30")
        reader.sees("Copy")
        reader.ask("POST", f"/element/{reader.element('.records td')}/click")
        reader.element(".records details[open]")
        reader.picture("live")
    finally:
        reader.end()


def execute(browser, marker):
    """Runs the command of the page that contains the marker, and returns its output."""
    script = "return [...document.querySelectorAll('.line code')].map(e => e.textContent).find(t => t.includes(arguments[0]))"
    line = browser.until(lambda: browser.run(script, marker))
    path = f"{Path(__file__).parents[3] / 'bin'}:{os.environ['PATH']}"
    return subprocess.check_output(["bash", "-c", line], env={**os.environ, "PATH": path}, text=True, timeout=60)


def reloads_until(browser, path, text):
    browser.until(lambda: browser.open(path) or text in browser.text())


def commands(browser):
    """The commands follow their forms, and have the same effect."""
    browser.open("/topics/orders/new-record")
    browser.type("key", "auth0|123")
    browser.type("value", "copied")
    execute(browser, "copied")
    reloads_until(browser, "/topics/orders/records?key=auth0%7C123&value=copied", "1 record found")
    browser.open("/quotas")
    browser.type("client-id", "*")
    browser.type("value", "123456789")
    execute(browser, "123456789")
    reloads_until(browser, "/quotas", "(default)\t\t123,456,789")


def times(browser):
    """A reset to the time of a record does not skip it, whether or not the zone is copied too."""
    browser.open("/topics/orders/records?key=auth0")
    browser.sees("1 record found")
    partition, offset, shown = browser.run("return [...document.querySelectorAll('.records td')].map(e => e.innerText)")[:3]
    assert shown.endswith(" +05:30"), shown
    cut_off = "const cell = document.querySelector('.records time').parentNode; return cell.scrollWidth - cell.clientWidth"
    assert browser.run(cut_off) == 0, "the column is too narrow for the zone"
    for entered in (shown, shown.removesuffix(" +05:30")):
        browser.open("/groups/replay/offsets?topic=orders&to=time&at=1h&edit=yes")
        browser.type("at", entered)
        browser.click("Preview")
        browser.sees(f"at or after {shown}.")
        browser.sees(f"orders\t{partition}\t–\t{offset}\t")
    rows = [line.split() for line in execute(browser, "--reset-offsets").splitlines()]
    assert ["replay", "orders", partition, offset] in rows, rows


def inputs(browser):
    """Names are suggested, a picked date is used, rows can be added, and a double click writes one record."""
    browser.open("/groups/replay/offsets")
    browser.type("topic", "ord")
    browser.until(lambda: browser.run("return document.querySelector('[name=topic]').list?.options[0]?.value") == "orders")
    browser.type("topic", "orders")
    browser.run(PICK_DATE, "2031-02-03T04:05")
    browser.click("Preview")
    browser.sees("at or after 2031-02-03 04:05:00.000 +05:30")
    browser.open("/topics/orders/records")
    assert browser.run("return document.querySelector('.record-search').offsetHeight") < 70, "the search has two lines"
    browser.run(PICK_DATE, "2001-02-03T04:05:06")
    browser.click("Show")
    browser.sees("--since '2001-02-03 04:05:06 +05:30'")
    browser.sees("5 records found")
    browser.open("/new-topic")
    browser.type("topic", "clicks")
    browser.click("Create")
    browser.click("Produce")
    browser.click("Add a header")
    assert browser.run("return document.getElementsByName('header-name').length") == 2
    browser.run("const form = document.querySelector('main form'); form.requestSubmit(); setTimeout(() => form.requestSubmit(), 5)")
    browser.sees("The record was written at offset 0 ")
    browser.sees("1 record found")


def looks(browser):
    """In the dark, and on a phone, where nothing is wider than the screen."""
    pages = {"cluster": "/", "topics": "/topics", "topic": "/topics/orders", "records": "/topics/orders/records",
             "configuration": "/topics/orders/configuration?key=cleanup.policy", "new-topic": "/new-topic", "trouble": "/topics/none"}
    for name, path in pages.items():
        browser.look(dark=True)
        browser.open(path)
        browser.sees("Topics")
        browser.picture(f"{name}-dark")
        browser.look(width=390)
        width = browser.run("return document.documentElement.scrollWidth")
        browser.picture(f"{name}-phone")
        if width > 390:
            raise SystemExit(f"{path} is {width} pixels wide on a phone")
    browser.look()


def emptying(browser):
    """The command deletes the same records as the form."""
    browser.open("/topics/orders/emptying")
    browser.sees("Up to 5 records")
    execute(browser, "kafka-delete-records")
    reloads_until(browser, "/topics/orders/records", "This topic is empty.")
    browser.picture("no-records")


def deletion(browser):
    """By keys alone: the name, then Enter."""
    browser.open("/topics/orders/deletion")
    browser.sees("to confirm")
    for _ in range(30):
        browser.keys(TAB)
        if browser.run("return document.activeElement.name") == "confirm":
            break
    browser.picture("deletion")
    browser.keys("orders" + ENTER)
    browser.sees("The topic orders was deleted.")


def many(browser):
    for path, text in (("/topics", "10,000 topics"), ("/topics?sort=size&find=77", "Search"), ("/", "Brokers")):
        begun = time.monotonic()
        browser.open(path)
        browser.sees(text)
        print(f"  {path} with 10,000 topics is there after {1000 * (time.monotonic() - begun):.0f} ms")
    browser.open("/topics")
    browser.picture("many")


def main():
    what, url, pictures = sys.argv[1:]
    browser = Chromium(url, pictures)
    try:
        steps = {"pages": (topics, records, live, commands, times, inputs, looks, emptying, deletion), "many": (many,)}
        for step in steps[what]:
            step(browser)
    finally:
        browser.end()


if __name__ == "__main__":
    main()
