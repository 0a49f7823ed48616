"""Logs in as a consumer in Chromium. The style sheet hides a part of what that user may not open."""

from console import ENTER, Chromium
from console_changes import CELLS, Screenshot
from console_cluster import Cluster

LOGIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"
USERS = 'username="admin" password="secret" user_admin="secret" user_reader="secret"'
OVERRIDES = (
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN",
    "sasl.mechanism.inter.broker.protocol=PLAIN",
    f"listener.name.plaintext.plain.sasl.jaas.config={LOGIN_MODULE} required {USERS};",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:admin;User:ANONYMOUS",
    "console.cluster.name=Staging",
    "offsets.topic.num.partitions=3",
)


def log_in(browser: Chromium, user: str) -> None:
    browser.open("/login")
    browser.sees("Staging")
    browser.type("user", user)
    browser.type("password", "secret" + ENTER)
    browser.sees("Log out")


def allow_reader(browser: Chromium) -> None:
    browser.open("/new-topic")
    browser.type("topic", "orders" + ENTER)
    browser.sees("Empty or delete")
    browser.open("/users/reader")
    browser.choose("preset", "consumer")
    browser.type("topic", "orders")
    browser.type("group", "readers" + ENTER)
    browser.sees("The ACLs of a consumer were added.")


def visit_as_reader(browser: Chromium, screenshot: Screenshot) -> None:
    links = browser.run("return [...document.querySelectorAll('header nav a')].map(link => link.pathname)")
    assert "/topics" in links and "/users" not in links, links
    for path in [*links, "/brokers/1", "/topics/orders/records", "/topics/orders"]:
        browser.open(path)
        assert browser.run(CELLS, ".trouble") == [], f"{path}: {browser.text()}"
        assert path != "/brokers/1" or "unknown:" not in browser.text(), browser.text()
    screenshot(browser, "limited-user")
    browser.sees("Records")
    hidden = ("Produce", "Configuration", "Add partitions", "Empty or delete")
    assert not any(text in browser.text() for text in hidden), browser.text()


def limited_user(binary: str, pictures: str, screenshot: Screenshot) -> None:
    with Cluster(binary, OVERRIDES) as cluster:
        # This client has no credentials.
        cluster.admin = None
        browser = Chromium(cluster.console, pictures)
        try:
            log_in(browser, "admin")
            allow_reader(browser)
            browser.click("Log out")
            browser.sees("Password")
            log_in(browser, "reader")
            visit_as_reader(browser, screenshot)
        finally:
            browser.end()
