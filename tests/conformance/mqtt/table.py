"""Compares docs/reference/mqtt-features.md with the standard's list of statements and with the probes.

With UPDATE set, it writes the columns of probes and versions, and the table of differences.
"""

import os
import pathlib
import re
import sys

from scene import VERSIONS, all_probes

PAGE = pathlib.Path(__file__).resolve().parents[3] / "docs/reference/mqtt-features.md"
# The last statement of each section, from appendix B of the standard. It has no 2.2.1-1.
LAST = """
    1.5.4-3 1.5.5-1 1.5.7-1 2.1.3-1 2.2.1-6 2.2.2-1 3.1.0-2 3.1.2-30 3.1.3-12 3.1.4-6 3.2.0-2 3.2.2-22 3.3.1-13
    3.3.2-20 3.3.4-10 3.4.2-3 3.5.2-3 3.6.1-1 3.6.2-3 3.7.2-3 3.8.1-1 3.8.3-5 3.8.4-8 3.9.2-2 3.9.3-2 3.10.1-1
    3.10.3-2 3.10.4-6 3.11.2-2 3.11.3-2 3.12.4-1 3.14.0-1 3.14.1-1 3.14.2-4 3.14.4-3 3.15.1-1 3.15.2-3 4.1.0-2
    4.2.0-1 4.3.1-1 4.3.2-5 4.3.3-13 4.4.0-2 4.5.0-2 4.6.0-6 4.7.0-1 4.7.1-2 4.7.2-1 4.7.3-4 4.8.2-6 4.9.0-3
    4.12.0-7 4.12.1-2 4.13.1-1 4.13.2-1 6.0.0-4
"""
STATEMENTS = {
    f"{section}-{number}"
    for section, last in (id.split("-") for id in LAST.split())
    for number in range(1, int(last) + 1)
} - {"2.2.1-1"}
ANY_ROW = re.compile(r"^\| ([\d.]+-\d+) \|", re.MULTILINE)
SERVER_ROW = re.compile(r"^\| ([\d.]+-\d+) \| (.*) \|.*\|.*\|$", re.MULTILINE)
DIFFERENCES = "| difference | probes | versions |\n| --- | --- | --- |\n"


def columns(probes):
    names = (f"`{probe.run.__name__}`" for probe in probes)
    versions = (name for version, name in VERSIONS.items() if any(version in probe.versions for probe in probes))
    return f"{', '.join(names)} | {', '.join(versions)} |"


def render(page, probes):
    def row(match):
        return f"| {match[1]} | {match[2]} | {columns([one for one in probes if match[1] in one.statements])}"

    differences = (f"| {probe.run.__doc__} | {columns([probe])}\n" for probe in probes if not probe.statements)
    return SERVER_ROW.sub(row, page.split(DIFFERENCES)[0]) + DIFFERENCES + "".join(differences)


def main():
    page, probes = PAGE.read_text(), all_probes()
    listed = ANY_ROW.findall(page)
    if wrong := {id for id in STATEMENTS.union(listed) if listed.count(id) != (id in STATEMENTS)}:
        sys.exit(f"missing, repeated or not in the standard: {sorted(wrong)}")
    shown = {id for probe in probes for id in probe.statements}
    if wrong := shown ^ {id for id, _ in SERVER_ROW.findall(page)}:
        sys.exit(f"rows without a probe, or probes without a row: {sorted(wrong)}")
    if "UPDATE" in os.environ:
        PAGE.write_text(render(page, probes))
    elif page != render(page, probes):
        sys.exit("UPDATE=1 cargo test --test nodes conformance:: writes docs/reference/mqtt-features.md")


main()
