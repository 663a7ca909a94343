"""Compares the manual pages with the help of their programs."""

import re
import subprocess
from pathlib import Path

import pytest

from lib.cluster import ROOT, program

pytestmark = [pytest.mark.tier(1), pytest.mark.timing("default")]


def help_of(name, *words):
    return subprocess.check_output([program(name), *words, "--help"], text=True)


def options_in_help(name):
    text = help_of(name)
    if name == "trilith":  # It lists a verb's options only in that verb's help.
        text = subprocess.check_output([program(name), "help", "all"], text=True)
        text += "".join(
            help_of(name, verb) for verb in set(re.findall(r"(?m)^  ([a-z][a-z-]*)", text))
        )
    return set(re.findall(r"(?m)^ {1,6}(?:-[a-zA-Z?], )?(--[a-z0-9-]*)", text))


def options_in_page(page):
    """The line after .TP names the options that a paragraph describes."""
    text = Path(ROOT, "docs", page).read_text().replace("\\-", "-")
    heads = re.findall(r"(?m)^\.TP\n(?:\\fB-[a-z]\\fR, )?(\\fB--.*)", text)
    return re.findall(r"\\fB(--[a-z0-9-]*)", "\n".join(heads))


@pytest.mark.parametrize("page", ["trilith.1", "trilithd.8"])
def test_page_describes_each_option_once_and_no_other(page):
    known = options_in_help(Path(page).stem)
    assert known
    assert sorted(options_in_page(page)) == sorted(known)
