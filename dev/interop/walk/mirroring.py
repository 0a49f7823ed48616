"""The mirror: a standby, a planned move, a failover and the way back."""

import json
import time
from collections.abc import Sequence
from random import Random
from typing import Any

import daily
from model import State, check_copied, check_equal, check_promoted
from nodes import MILENA, Shell, end, registry_of, spawn, until
from sites import Site
from world import Standby, World, require, step


def command(source: Site, target: Site) -> list[str]:
    registries = [registry_of(site.cluster.nodes[1]) for site in (source, target)]
    return ["mirror", "--from", source.cluster.bootstrap, "--to", target.cluster.bootstrap, "--topics", "t.*", "--acls",
            "--from-registry", registries[0], "--to-registry", registries[1], "--sync-interval-ms", "700"]


def status(shell: Shell, mirror: Sequence[str]) -> dict[str, Any]:
    report: dict[str, Any] = json.loads(shell.attempt(*mirror, "--status", "--json")[1])
    return report


def describe_lag(report: dict[str, Any]) -> str | None:
    is_current = report.get("healthy") and all(it["lag_records"] == 0 for it in report["partitions"])
    return None if is_current else f"the mirror does not catch up: {report}"


def start(world: World, standby: Standby) -> None:
    end(standby.process)
    standby.process = spawn(world.shell.folder / "mirror.log", MILENA, *command(world.site, standby.site), *standby.flags)


def synchronize(world: World) -> None:
    """Repairs what --status reports, as the manual says. Once it reports no lag, the target must have everything."""
    site, standby = world.site, world.standby
    assert standby
    require(site.model.topics)
    site.heal()
    site.check()
    site.move_groups_into_logs()

    def problem() -> str | None:
        assert standby and standby.process
        report = status(world.shell, command(site, standby.site))
        for name in {it["topic"] for it in report.get("partitions", []) if it["state"].lower() == "stopped"}:
            standby.site.tool("kafka-topics", "--delete", "--topic", name)
        for name in {it["topic"] for it in report.get("blocked_topics", []) if "elete it in the target" in it["reason"]}:
            standby.site.tool("kafka-topics", "--delete", "--topic", name)
        if standby.process.poll() is not None:
            world.shell.note("the mirror has ended")
            start(world, standby)
        return describe_lag(report)
    until(problem, 90)
    standby.site.verify(lambda seen: check_copied(site.model, seen, is_complete=True))


def promote(world: World, standby: Standby) -> None:
    """A planned promotion, after which the target is the production cluster."""
    source = world.site
    world.shell.insist(*command(source, standby.site), "--promote", "--without-share-groups")
    seen = standby.site.verify(lambda seen: check_promoted(source.model, seen))
    switch(world, standby, seen)


def switch(world: World, standby: Standby, seen: State) -> None:
    end(standby.process)
    standby.site.adopt(seen, world.site.model)
    world.site, world.standby = standby.site, None
    world.moments.clear()
    world.site.await_backup()


def remove_standby(world: World) -> None:
    if world.standby:
        end(world.standby.process)
        world.standby.site.cluster.stop()
        world.standby = None


@step(1.2)
def protect(world: World, random: Random) -> str:
    require(not world.standby and world.site.model.topics)
    world.site.heal()
    world.standby = Standby(world.new_site("standby", 1, is_s3=False), random.choice([["--standby"], ["--standby"], []]))
    for name, topic in world.site.model.topics.items():
        if topic.is_tiered and random.random() < 0.7:
            daily.create_topic(world.standby.site, name, 1, 1, daily.TIERED)
    start(world, world.standby)
    synchronize(world)
    return " ".join(world.standby.flags)


@step(2.5)
def catch_up(world: World, random: Random) -> str:
    require(world.standby and world.site.model.topics)
    assert world.standby
    if random.random() < 0.4:
        start(world, world.standby)
    synchronize(world)
    return ""


@step(0.7)
def move(world: World, _: Random) -> str:
    require(world.standby)
    assert world.standby
    source = world.site
    synchronize(world)
    promote(world, world.standby)
    source.cluster.stop()
    return ""


@step(1)
def fail_over(world: World, random: Random) -> str:
    """Fails over in the midst of work, works on the standby, and fails back."""
    primary, standby = world.site, world.standby
    require(standby)
    assert standby
    synchronize(world)
    configs = {name: dict(topic.configs) for name, topic in primary.model.topics.items()}
    standby.site.verify(lambda seen: check_equal("the stored configs", configs, {name: it.configs_in_source for name, it in seen.topics.items()}))
    for action in random.choices([daily.produce, daily.transact, daily.consume], k=3):
        action(world, random)
        primary.check()
    time.sleep(random.choice([0, 0, 3]))
    primary.cluster.stop()
    world.shell.run("mirror", "--to", standby.site.cluster.bootstrap, "--promote", "--force")
    switch(world, standby, standby.site.verify(lambda seen: check_copied(primary.model, seen, is_complete=False)))
    for action in random.choices([daily.produce, daily.transact, daily.consume], k=2):
        action(world, random)
        world.site.check()
    primary.heal()
    for name in list(primary.model.topics):
        daily.delete_topic(primary, name)
    primary.check()
    world.standby = way_back = Standby(primary, [])
    start(world, way_back)
    synchronize(world)
    promote(world, way_back)
    standby.site.cluster.stop()
    primary.verify(lambda seen: check_equal("the configs after the failback", configs, {name: it.configs for name, it in seen.topics.items()}))
    return "and back"
