"""Draws the ratios as horizontal bars on a logarithmic axis."""

import math
from collections.abc import Sequence
from html import escape

from .results import Comparison

LABELS_WIDTH, PLOT_WIDTH, MARGIN = 540, 400, 90
TOP, LINE_HEIGHT, BAR_HEIGHT = 64, 24, 16
COLORS = {"better": "#2166ac", "tie": "#8c8c8c", "worse": "#d6604d"}
TEXT_STYLE = 'font-family="sans-serif" font-size="12" fill="#222"'
TICKS = (0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30, 100, 300, 1000)

# A label and a ratio.
Line = tuple[str, Comparison]


def svg(lines: Sequence[Line]) -> str:
    ratios = [comparison.ratio for _, comparison in lines]
    low, high = math.log(min([0.5, *ratios])), math.log(max([3, *ratios]))

    def x(ratio: float) -> float:
        return round(LABELS_WIDTH + (math.log(ratio) - low) / (high - low) * PLOT_WIDTH, 1)

    width, bottom = LABELS_WIDTH + PLOT_WIDTH + MARGIN, TOP + LINE_HEIGHT * len(lines)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{bottom + 12}" {TEXT_STYLE}>',
        '<rect width="100%" height="100%" fill="#fff"/>',
        '<text x="12" y="24" font-size="15" font-weight="bold">Milena compared with Apache Kafka</text>',
        '<text x="12" y="42">Ratio of the medians on a logarithmic scale. Above 1, Milena is better.</text>',
    ]
    for tick in (tick for tick in TICKS if low <= math.log(tick) <= high):
        color = "#222" if tick == 1 else "#ddd"
        parts.append(f'<path d="M{x(tick)} {TOP - 4}V{bottom}" stroke="{color}"/>')
        parts.append(f'<text x="{x(tick)}" y="{TOP - 8}" text-anchor="middle">{tick}×</text>')
    for index, (label, comparison) in enumerate(lines):
        y = TOP + index * LINE_HEIGHT + (LINE_HEIGHT - BAR_HEIGHT) // 2
        parts.append(f'<text x="{LABELS_WIDTH - 10}" y="{y + 12}" text-anchor="end">{escape(label)}</text>')
        left, right = sorted((x(1), x(comparison.ratio)))
        size = f'width="{right - left:.1f}" height="{BAR_HEIGHT}"'
        parts.append(f'<rect x="{left}" y="{y}" {size} fill="{COLORS[comparison.verdict]}"/>')
        parts.append(f'<text x="{right + 6:.1f}" y="{y + 12}">{comparison}</text>')
    return "\n".join([*parts, "</svg>\n"])
