"""Creates VALUES.md from values.yaml. The comment above a key describes it, and the comment below a list is its example.

    python3 values_page.py path/to/helm/authmesh          writes the page
"""

import re
import sys
from itertools import takewhile
from pathlib import Path

import yaml

HEADER = """# Values of the chart

<!-- The program writes this page: `AUTHMESH_BLESS=1 cargo test -p authmesh-chart-tests --test integration-chart schema`. -->

This page lists every value of [the Helm chart](README.md). The chart rejects any other value, except for `enabled` and `global`, \
which a parent chart sets. A value without a description is a standard Kubernetes or Helm option, or is explained by its name. \
A *node* is an authmesh process, and a *machine* is a Kubernetes node."""

PAGE_PATH = re.compile(r"(docs/[\w/-]+|README)\.md(#[\w-]+)?")


def link(match):
    prefix = "../../" if match[0].startswith("docs/") else ""
    return f"[{match[0]}]({prefix}{match[0]})"


def comment_lines(lines, prefix):
    return [line.removeprefix(prefix) for line in takewhile(lambda line: line.startswith(prefix), lines)]


def description(lines, key):
    above = comment_lines(reversed(lines[: key.start_mark.line]), " " * key.start_mark.column + "# ")
    return PAGE_PATH.sub(link, " ".join(reversed(above)))


def has_keys(value):
    return isinstance(value, yaml.MappingNode) and bool(value.value)


def default(lines, value):
    return f"`{lines[value.start_mark.line][value.start_mark.column : value.end_mark.column]}`"


def rows(lines, parent, mapping):
    for key, value in mapping.value:
        path, meaning = f"{parent}.{key.value}", description(lines, key).replace("|", r"\|")
        if not has_keys(value):
            yield f"| `{path}` | {default(lines, value)} | {meaning} |"
            continue
        if meaning:
            yield f"| `{path}` | | {meaning} |"
        yield from rows(lines, path, value)


def page(chart):
    text = (Path(chart) / "values.yaml").read_text()
    lines = text.splitlines()
    parts = [HEADER]
    for key, value in yaml.compose(text, yaml.SafeLoader).value:
        parts += [f"## {key.value}", description(lines, key)]
        if has_keys(value):
            parts.append("\n".join(["| value | default | meaning |", "| --- | --- | --- |", *rows(lines, key.value, value)]))
        else:
            parts.append(f"Default: {default(lines, value)}")
        if example := comment_lines(lines[key.start_mark.line + 1 :], "#  "):
            parts.append("\n".join(["```yaml", f"{key.value}:", *(f"  {line}" for line in example), "```"]))
    return "\n\n".join(filter(None, parts)) + "\n"


if __name__ == "__main__":
    Path(sys.argv[1], "VALUES.md").write_text(page(sys.argv[1]))
