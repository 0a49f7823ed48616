"""Makes a tired operator's mistakes in Chromium, on the cluster of console_figures.py."""

import subprocess
from collections.abc import Callable

from confluent_kafka import Consumer
from console import ENTER, Chromium, reloads_until
from console_cluster import TIMEOUT_S, Cluster, wait

Screenshot = Callable[[Chromium, str], None]

CELLS = "return [...document.querySelectorAll(arguments[0])].map(cell => cell.innerText.trim())"


def partition_count(cluster: Cluster, topic: str) -> int:
    return len(cluster.admin.list_topics(timeout=TIMEOUT_S).topics[topic].partitions)


def outdated_previews(cluster: Cluster, browser: Chromium, screenshot: Screenshot) -> None:
    """Enter only opens a preview, and an old preview does not delete the topic's successor."""
    cluster.create({"drafts": [[1]]})
    reloads_until(browser, "/topics/drafts/partitions", "has 1 partition")
    browser.type("partitions", "36" + ENTER)
    browser.sees("35 partitions will be added")
    assert partition_count(cluster, "drafts") == 1

    browser.open("/topics/drafts/deletion")
    browser.type("confirm", "drafts")
    cluster.tool("kafka-topics", "--delete --topic drafts")
    cluster.create({"drafts": [[1], [2]]})
    browser.click("Delete topic")
    browser.sees("the preview is outdated")
    screenshot(browser, "outdated")
    assert partition_count(cluster, "drafts") == 2


def members(cluster: Cluster, browser: Chromium, screenshot: Screenshot) -> None:
    """A member has the lag of its partitions, and its group cannot be deleted until it has left."""
    cluster.commit("packing", "orders", (30, 25, 20))
    settings = {"group.id": "packing", "client.id": "packer", "enable.auto.commit": False, "group.protocol": "consumer"}
    consumer = Consumer({**cluster.client, **settings})
    consumer.subscribe(["orders"])
    wait("the member has its partitions", lambda: consumer.poll(0) and len(consumer.assignment()) == 3)
    reloads_until(browser, "/groups/packing", "0, 1, 2")
    screenshot(browser, "members")
    assert browser.run(CELLS, "#client-member-id-table [data-label=Lag]") == ["15"]
    browser.click("Committed offset")
    browser.element("[aria-sort=descending]")
    browser.click("Committed offset")
    browser.element("[aria-sort=ascending]")
    assert browser.run(CELLS, "[data-label='Committed offset']") == ["20", "25", "30"]
    browser.open("/groups/packing/deletion")
    browser.sees("the group has 1 member")
    consumer.close()

    reloads_until(browser, "/groups/packing", "Deletes the group's committed offsets")
    browser.click("Delete")
    browser.type("confirm", "packing")
    screenshot(browser, "group-deletion")
    browser.click("Delete group")
    browser.sees("The group packing was deleted.")


def user(_: Cluster, browser: Chromium, screenshot: Screenshot) -> None:
    """A new user does not replace another, an ACL that cannot apply is refused, and a deletion leaves nothing."""
    for expected in ("The password of carol was set", "carol already exists"):
        browser.open("/users")
        browser.type("user", "carol")
        browser.type("password", "secret" + ENTER)
        browser.sees(expected)
    browser.click("carol")
    browser.type("topic", "parcels")
    browser.click("Add ACLs")
    browser.sees("The ACLs of a producer were added.")
    screenshot(browser, "user")

    browser.open("/rights")
    browser.type("principal", "User:carol")
    browser.run("document.querySelector('form[method=post] [name=kind]').value = 'CLUSTER'")
    browser.click("Add")
    browser.sees("This ACL would never apply.")

    browser.open("/users/carol/deletion")
    browser.type("confirm", "carol" + ENTER)
    browser.sees("The user carol was deleted, with 3 ACLs")


def balancing(cluster: Cluster, browser: Chromium, screenshot: Screenshot) -> None:
    """Canceling one move of the balancer ends its command, and removes its throttles."""
    cluster.create({"bulk": [[3]]})
    cluster.tool("kafka-producer-perf-test", "--topic bulk --num-records 100 --record-size 100000 --throughput -1")
    arguments = f"balance --bootstrap-server {cluster.bootstrap} --topic bulk --replication-factor 2 --throttle 20000"
    with subprocess.Popen([cluster.binary, *arguments.split(), "--execute"], stdout=subprocess.DEVNULL) as command:
        try:
            reloads_until(browser, "/balance", "1 move in progress")
            screenshot(browser, "balancing")
            browser.click("Reassignments")
            browser.click("Cancel")
            browser.sees("Cancel the balancing?")
            screenshot(browser, "balancing-cancel")
            browser.click("Cancel it")
            browser.sees("Canceled 1 move.")
            command.wait(TIMEOUT_S)
        finally:
            command.kill()
    for entities in ("--entity-type brokers", "--topic bulk"):
        assert "throttled" not in cluster.tool("kafka-configs", f"--describe {entities}")


def changes(cluster: Cluster, browser: Chromium, screenshot: Screenshot) -> None:
    browser.check()
    for step in (outdated_previews, members, user, balancing):
        step(cluster, browser, screenshot)
    browser.log()  # The browser logs the status of each rejected form.
