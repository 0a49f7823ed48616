"""Lists what Grafana's dashboards ask Prometheus for: each metric of their queries, with the labels that these name.

python3 dashboards.py strimzi-kafka.json … > ../dashboards.tsv

The parts `dashboards` and `exporters` of `cargo xtask interop` look for all of it in the metrics of three nodes.
"""

import json
import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

WORD = re.compile(r"[a-zA-Z_:][a-zA-Z0-9_:]*")
# What Grafana puts in, texts and spans of time.
NO_WORDS = re.compile(r'"[^"]*"|\'[^\']*\'|\[[^\]]*\]|\$\{?[a-zA-Z_]+\}?')
GROUPING = re.compile(r"\b(?:by|without|on|ignoring|group_left|group_right)\s*\(([^)]*)\)")
SELECTOR = re.compile(r"([a-zA-Z_:][a-zA-Z0-9_:]*)\s*\{([^}]*)\}")
LABEL_VALUES = re.compile(r"^label_values\((.*),\s*([a-zA-Z_]+)\)$")
OPERATORS = {"and", "or", "unless", "bool", "offset", "e"}


def queries(part: object) -> Iterator[str]:
    """Every query of a dashboard, and of the lists that its variables are chosen from."""
    if isinstance(part, dict):
        for key, value in part.items():
            if key in ("expr", "query") and isinstance(value, str):
                yield value
            else:
                yield from queries(value)
    elif isinstance(part, list):
        for value in part:
            yield from queries(value)


def asked(query: str) -> Iterator[tuple[str, set[str]]]:
    """The metrics of one query, each with the labels that are asked of it."""
    labels: set[str] = set()
    values = LABEL_VALUES.match(query.strip())
    if values:
        query, label = values.groups()
        labels.add(label)
    text = NO_WORDS.sub(" ", query)
    for names in GROUPING.findall(text):
        labels.update(WORD.findall(names))
    text = GROUPING.sub(" ", text)
    for name, conditions in SELECTOR.findall(text):
        yield name, labels | set(WORD.findall(conditions))
    text = SELECTOR.sub(" ", text)
    for word in WORD.finditer(text):
        is_function = text[word.end() :].lstrip().startswith("(")
        if not is_function and word.group() not in OPERATORS:
            yield word.group(), labels


def main(paths: list[str]) -> None:
    print("dashboard\tmetric\tlabels")
    for path in paths:
        found: defaultdict[str, set[str]] = defaultdict(set)
        for query in queries(json.loads(Path(path).read_text(encoding="utf-8"))):
            # A data source is no query.
            if query == "prometheus":
                continue
            for metric, labels in asked(query):
                found[metric] |= labels
        for metric, labels in sorted(found.items()):
            print(Path(path).stem, metric, ",".join(sorted(labels)), sep="\t")


if __name__ == "__main__":
    main(sys.argv[1:])
