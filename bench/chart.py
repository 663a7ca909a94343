#!/usr/bin/env python3
"""Draws the first table of docs/performance.md as a chart of bars, and prints it as SVG.

    bench/chart.py > docs/speed.svg

The table's first column names a load, and its last column has the ratio to etcd. A row without a
ratio is a heading.
"""

import html
import itertools
import os

PAGE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../docs/performance.md")
WIDTH, LABELS_WIDTH, BARS_WIDTH, MARGIN, ROW_HEIGHT = 720, 300, 360, 16, 24
WIN, LOSS, INK = "#2f6fc4", "#d9730d", "#1f2630"


def read_table():
    """Returns the cells of each row, beginning with the head."""
    with open(PAGE) as page:
        lines = itertools.dropwhile(lambda line: not line.startswith("|"), page)
        head, _, *rows = itertools.takewhile(lambda line: line.startswith("|"), lines)
    return [[cell.strip(" *") for cell in line.split("|")[1:-1]] for line in (head, *rows)]


def text(x, y, content, attributes=""):
    return f'<text x="{x:.0f}" y="{y}"{attributes}>{html.escape(content)}</text>'


def draw(head, *rows):
    unit = BARS_WIDTH / max(float(row[-1]) for row in rows if row[-1])
    top, etcd_x = MARGIN + ROW_HEIGHT, LABELS_WIDTH + unit
    bottom = top + ROW_HEIGHT * len(rows)
    shapes = [text(etcd_x - 4, top - 8, f"{head[2]} = 1; a longer bar is better for Trilith")]

    for y, (label, *_, ratio) in zip(itertools.count(top, ROW_HEIGHT), rows):
        if not ratio:
            shapes.append(text(MARGIN, y + 17, label, ' font-weight="bold"'))
            continue
        width, color = unit * float(ratio), WIN if float(ratio) >= 1 else LOSS
        shapes += [
            text(2 * MARGIN, y + 17, label),
            f'<rect x="{LABELS_WIDTH}" y="{y + 4}" width="{width:.0f}" height="17" fill="{color}"/>',
            text(LABELS_WIDTH + max(width, unit) + 6, y + 17, ratio),
        ]

    size = f'width="{WIDTH}" height="{bottom + MARGIN}" viewBox="0 0 {WIDTH} {bottom + MARGIN}"'
    return [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">',
        '<rect width="100%" height="100%" rx="6" fill="white"/>',
        f'<g fill="{INK}">',
        *shapes,
        "</g>",
        f'<path d="M{etcd_x:.0f} {top}V{bottom}" stroke="{INK}" stroke-dasharray="3"/>',
        "</svg>",
    ]


if __name__ == "__main__":
    print(*draw(*read_table()), sep="\n")
