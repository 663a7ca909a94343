"""Checks the table "One key space" of docs/older-apis.md on a node. Each value is written as its
row says and read as its columns say, and the responses must match the cells.

A cell has the HTTP status, unless that is 200, followed by code spans with the body and optionally
the Content-Type. A span that begins with `"value":` is only a part of the body. %FF stands for a
byte.
"""

import os
import re
import urllib.parse

import pytest

from lib.cluster import ROOT

pytestmark = pytest.mark.tier(1)

PAGE = os.path.join(ROOT, "docs", "older-apis.md")


def read_table():
    """Parses the table "One key space" of docs/older-apis.md, including its heading. Each cell
    becomes (HTTP status, list of code spans)."""
    with open(PAGE) as file:
        section = re.search(r"(?ms)^## One key space\n(.*?)^## ", file.read())[1]
    rows = [line.strip("|").split("|") for line in section.splitlines() if line.startswith("|")]
    cells = [
        [
            (int((re.findall(r"^ *(\d{3})\b", cell) or [200])[0]), re.findall(r"`([^`]+)`", cell))
            for cell in row
        ]
        for row in rows
    ]
    del cells[1]  # The second row of a Markdown table is only a separator.
    return cells


def write(node, request, *content_type_and_body):
    *content_type, body = content_type_and_body
    response = node.request(
        *request.split(),
        body=urllib.parse.unquote_to_bytes(body),
        headers={"Content-Type": content_type[0]} if content_type else {},
    )
    assert response.status in (200, 201, 204), (request, body, response)


def matches(response, status, body="", content_type=None):
    """Returns whether the response has the documented status, body and content type."""
    wanted = urllib.parse.unquote_to_bytes(body)
    is_valid = wanted in response.body if body.startswith('"value":') else wanted == response.body
    return (
        is_valid
        and response.status == status
        and content_type in (None, response.headers["Content-Type"])
    )


def test_each_api_reads_what_the_table_says(new_cluster):
    (_, *heads), *rows = read_table()
    assert rows and len(heads) > 1
    [node] = new_cluster(1).nodes

    wrong = []
    for (_, written), *cells in rows:
        write(node, *written)
        assert len(cells) == len(heads), written
        for (_, (request,)), (status, spans) in zip(heads, cells):
            response = node.request(*request.split())
            if not matches(response, status, *spans):
                wrong.append(
                    f"{written}, {request}: the page has {status} {spans}, "
                    f"the node {response.headers['Content-Type']} {response}"
                )
    assert not wrong, "\n".join(wrong)
    print(f"one_key_space: {len(rows)} ways to write, {len(heads)} to read")
