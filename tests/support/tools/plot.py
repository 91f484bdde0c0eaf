"""Draws the figures of benchmarks as SVG bar charts, with Vega-Lite. `cargo xtask bench --plots DIR` runs

    python3 tests/support/tools/plot.py REPORT MACHINE DIR

MACHINE describes where the figures were measured.
"""

import html
import importlib
import json
import re
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

import libraries

# If the values differ by a larger factor than this, a logarithmic scale keeps short bars visible.
MAX_LINEAR_RATIO = 30
DARK_STYLE = "@media (prefers-color-scheme:dark){text{fill:#e5e9f0}}"


def specify(title: str, bars: list[dict[str, Any]]) -> dict[str, Any]:
    unit, *other_units = sorted({bar["unit"] for bar in bars})
    if other_units:
        sys.exit(f"the chart `{title}` has figures in {unit} and in {other_units[0]}: use the same unit for all")
    subtitle = f"{unit}, {'more' if unit.endswith('/s') or unit.startswith('%') else 'less'} is better"
    values = [bar["value"] for bar in bars]
    scale: dict[str, Any] = {"zero": True}
    if 0 < min(values) < max(values) / MAX_LINEAR_RATIO:
        scale = {"type": "log", "domainMin": min(values) / 2}
        subtitle += ", logarithmic scale"

    color = {"condition": {"test": "test(/^authmesh/, datum.label)", "value": "#14a394"}, "value": "#8d99ab"}
    legend = {"title": None, "orient": "top"} if len({bar["series"] for bar in bars}) > 1 else None
    opacity = {"field": "series", "sort": None, "scale": {"range": [1, 0.55] if legend else [1, 1]}, "legend": legend}
    return {
        "title": {"text": title, "subtitle": subtitle, "anchor": "start"},
        "background": None,
        "width": 450,
        "height": {"step": 18},
        "config": {"view": {"stroke": None}, "axis": {"grid": False, "labelFontSize": 12, "labelLimit": 300}},
        "data": {"values": bars},
        "transform": [{"calculate": "format(datum.value, datum.value < 1000 ? '.4~r' : ',.0f')", "as": "text"}],
        "encoding": {
            "x": {"field": "value", "type": "quantitative", "scale": scale, "title": None, "stack": None},
            "y": {"field": "label", "sort": None, "title": None},
            "yOffset": {"field": "series", "sort": None},
        },
        "layer": [
            {"mark": {"type": "bar", "x2": 0}, "encoding": {"color": color, "opacity": opacity}},
            {"mark": {"type": "text", "align": "left", "dx": 6}, "encoding": {"text": {"field": "text"}}},
        ],
    }


def main(report: str, machine: str, folder: str) -> None:
    sys.path.append(str(libraries.for_charts()))
    vl_convert = importlib.import_module("vl_convert")
    charts = defaultdict(list)
    for figure in json.loads(Path(report).read_bytes())["figures"]:
        if plot := figure["plot"]:
            charts[plot["chart"]].append(plot | {"value": figure["value"], "unit": figure["unit"]})

    Path(folder).mkdir(parents=True, exist_ok=True)
    for title, bars in charts.items():
        svg = vl_convert.vegalite_to_svg(specify(title, bars)).removesuffix("</svg>")
        file = Path(folder, "-".join(re.findall("[a-z0-9]+", title.lower())) + ".svg")
        file.write_text(f"{svg}<style>{DARK_STYLE}</style><desc>{html.escape(machine)}</desc></svg>\n", "utf-8")
        print(f"chart: {file}")


if __name__ == "__main__":
    main(*sys.argv[1:])
