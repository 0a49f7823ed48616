"""Writes a class data sharing archive for a release of Apache Kafka: class_archive.py RELEASE ARCHIVE.

The interop parts start hundreds of JVMs, and each spends about half of its startup on loading and verifying the same
classes. This script records the classes that a broker and the common tools load, and lets the JVM store them in the
form that it can map into memory.
"""

import re
import signal
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from launcher import Cluster, Server, kafka_classpath, replication_settings, run
from launcher.programs import SMALL_JVM

TOOLS = {
    "TopicCommand": ["--create"],
    "ConsoleProducer": [],
    "consumer.ConsoleConsumer": ["--from-beginning", "--max-messages", "1"],
}


def record_loaded_classes(release: str, folder: Path) -> None:
    def java(main: str) -> tuple[str, ...]:
        return ("java", *kafka_classpath(release), *SMALL_JVM, f"-XX:DumpLoadedClassList={folder}/{main}.classes", main)

    server = Server(java("kafka.Kafka"), java("kafka.tools.StorageTool"), is_milena=False)
    with Cluster(folder, replication_settings(1), server) as cluster:
        cluster.add(1)
        cluster.format_all()
        cluster.start()
        for tool, flags in TOOLS.items():
            command = java(f"org.apache.kafka.tools.{tool}")
            run([*command, "--bootstrap-server", cluster.bootstrap, "--topic", "orders", *flags], stdin="record\n")
        cluster.stop(signal.SIGTERM)


def merge_class_lists(folder: Path) -> Path:
    """Newer JDKs number the classes of each list, and these numbers would collide."""
    lines = [line for path in folder.glob("*.classes") for line in path.read_text().splitlines()]
    merged = folder / "merged"
    merged.write_text("\n".join(dict.fromkeys(re.sub(r" id: .*", "", line) for line in lines)) + "\n")
    return merged


def main(release: str, archive: Path) -> None:
    with tempfile.TemporaryDirectory(dir=archive.parent) as name:
        folder = Path(name)
        record_loaded_classes(release, folder)

        draft = folder / archive.name
        files = [f"-XX:SharedClassListFile={merge_class_lists(folder)}", f"-XX:SharedArchiveFile={draft}"]
        run(["java", "-Xshare:dump", *files, *kafka_classpath(release)])
        draft.rename(archive)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
