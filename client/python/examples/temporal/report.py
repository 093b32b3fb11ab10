"""The table for the terminal, and one page with plots that needs no other file."""

import io
from collections.abc import Sequence
from html import escape
from typing import NamedTuple

import matplotlib as mpl
from figures import Figures
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from workloads import CAPS, GATES, WORKLOADS

#: By workload and gate.
Results = dict[str, dict[str, Figures]]


class Column(NamedTuple):
    """How a field of `Figures` is shown."""

    title: str
    digits: int
    meaning: str


COLUMNS = {
    "refused_percent": Column("429 %", 2, "Requests that the provider refused."),
    "cap_percent": Column("cap used %", 1, "Of the cap that was used most."),
    "jain": Column("Jain", 3, "Jain's index of the tenants' calls over their weights; 1 is even."),
    "drf_jain": Column("DRF-Jain", 3, "The same for their shares of the cap that each uses most."),
    "entitlement_percent": Column(
        "% of entitlement", 1, "Use by P1 / P2 / P3, or by each tenant, against its fair part of the whole cap."
    ),
    "p50_s": Column("P1 p50 s", 3, "Median time from a P1 workflow's decision to call until the answer."),
    "p95_s": Column("P1 p95 s", 3, "Its 95th percentile."),
    "slot_s": Column("slot s", 2, "Time in activity slots per served call, with waits in place."),
    "events": Column("events", 1, "Workflow history events per call."),
    "gap_s": Column("gap s", 1, "Longest time without a served call."),
    "lost": Column("lost", 0, "Calls that were never served, and workflows that did not complete."),
    "doubled": Column("doubled", 0, "Calls served again: Temporal repeats an activity whose result it did not get."),
}
COLOURS = {"retries": "#999999", "queue-rate": "#cc79a7", "paper": "#e69f00", "weir": "#0072b2"}
STYLE = """
body { font: 15px/1.5 system-ui, sans-serif; color: #222; background: #fff;
       max-width: 72em; margin: 2em auto; padding: 0 1em }
h2 { margin: 1.8em 0 0 } p { margin: .3em 0 .8em } svg { width: 100%; height: auto }
div { overflow-x: auto; margin-bottom: 1em }
table { border-collapse: collapse; width: 100%; font-size: 13px; font-variant-numeric: tabular-nums }
th, td { padding: .2em .5em; text-align: right; border-bottom: 1px solid #ddd; white-space: nowrap }
tr > :first-child { text-align: left }
dl { display: grid; grid-template-columns: max-content auto } dt { font-weight: 600 }
"""


def table(runs: dict[str, Figures]) -> str:
    """One workload's figures, as aligned Markdown."""
    rows = _rows(runs)
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rows.insert(1, ["-" * width for width in widths])
    return "\n".join(f"| {' | '.join(map(str.ljust, row, widths))} |" for row in rows)


def page(results: Results, method: str, slow: int) -> str:
    """All figures, as HTML."""
    title = "Four gates on a Temporal fleet"
    parts = [
        '<!doctype html><html lang="en"><meta charset="utf-8">',
        '<meta name="viewport" content="width=device-width, initial-scale=1">',
        f"<title>{title}</title><style>{STYLE}</style><h1>{title}</h1>",
        f"<p>The experiment of Kosorin et al., arXiv:2611.02926. {escape(method)}</p>",
    ]
    for name, runs in results.items():
        workload, (head, *rows) = WORKLOADS[name], _rows(runs)
        parts += [f"<h2>{name}</h2><p>{escape(workload.about)}</p><div><table>", _tr("th", head)]
        parts += [*(_tr("td", row) for row in rows), "</table></div>"]
        with mpl.rc_context({"font.size": 9, "axes.spines.top": False, "axes.spines.right": False}):
            if workload.congested:
                parts.append(_svg(_timelines(runs, slow) if workload.kill else _comparison(runs)))
    parts.append("<h2>What the figures mean</h2><dl>")
    parts += [f"<dt>{it.title}</dt><dd>{escape(it.meaning)}</dd>" for it in COLUMNS.values()]
    return "\n".join([*parts, "</dl></html>"])


def _cell(figures: Figures, field: str) -> str:
    value = getattr(figures, field)
    values = value.values() if isinstance(value, dict) else [value]
    return " / ".join(f"{it:.{COLUMNS[field].digits}f}" for it in values if it is not None)


def _rows(runs: dict[str, Figures]) -> list[list[str]]:
    fields = [field for field in COLUMNS if any(_cell(run, field) for run in runs.values())]
    rows = [[GATES[gate], *(_cell(run, field) for field in fields)] for gate, run in runs.items()]
    return [["gate", *(COLUMNS[field].title for field in fields)], *rows]


def _tr(tag: str, cells: Sequence[str]) -> str:
    return f"<tr>{''.join(f'<{tag}>{escape(cell)}</{tag}>' for cell in cells)}</tr>"


def _comparison(runs: dict[str, Figures]) -> Figure:
    figure = Figure(figsize=(12, 3.2), layout="constrained")
    plots = figure.subplot_mosaic(
        [
            ["shares", "refused_percent", "cap_percent", "jain", "drf_jain"],
            ["shares", "p50_s", "p95_s", "slot_s", "events"],
        ],
        width_ratios=[2.2, 1, 1, 1, 1],
    )
    _shares(plots.pop("shares"), runs)
    for field, plot in plots.items():
        values = [getattr(run, field) or 0 for run in runs.values()]
        bars = plot.barh(list(runs), values, color=[COLOURS[gate] for gate in runs])
        plot.bar_label(bars, [_cell(run, field) for run in runs.values()], padding=3)
        plot.set(xticks=[], yticks=[], xlim=(0, 1.35 * max(values) or 1))
        plot.set_title(COLUMNS[field].title, loc="left")
        plot.spines["bottom"].set_visible(False)
        plot.invert_yaxis()
    figure.legend(loc="outside lower center", ncols=len(runs), frameon=False)
    return figure


def _shares(plot: Axes, runs: dict[str, Figures]) -> None:
    width = 0.8 / len(runs)
    for index, (gate, run) in enumerate(runs.items()):
        shares = run.entitlement_percent
        places = [place - 0.4 + width * (index + 0.5) for place in range(len(shares))]
        plot.bar(places, list(shares.values()), width, color=COLOURS[gate], label=GATES[gate])
        plot.set_xticks(range(len(shares)), list(shares))
    plot.axhline(100, color="black", linewidth=0.8, linestyle="--")
    plot.set_title(COLUMNS["entitlement_percent"].title, loc="left")


def _timelines(runs: dict[str, Figures], slow: int) -> Figure:
    figure = Figure(figsize=(12, 2.6), layout="constrained")
    plots = figure.subplot_mosaic([list(runs)], sharey=True)
    for gate, run in runs.items():
        plot, served, seconds = plots[gate], run.served_by_second, len(run.served_by_second)
        middles = [second + 0.5 for second in range(seconds)]
        plot.axvspan(seconds / 3, 2 * seconds / 3, color="#e8e8e8", label="down")
        plot.bar(middles, served, color=COLOURS[gate], label="served")
        plot.bar(middles, run.refused_by_second, bottom=served, color="#a01010", label="429")
        plot.axhline(CAPS["requests"] / slow, color="black", linewidth=0.8, linestyle="--", label="cap")
        plot.set(xlabel="seconds", ylabel="requests per second")
        plot.set_title(GATES[gate], loc="left")
        plot.legend(loc="lower right", bbox_to_anchor=(1, 1), ncols=4, frameon=False)
    return figure


def _svg(figure: Figure) -> str:
    text = io.StringIO()
    figure.savefig(text, format="svg")
    return text.getvalue()[text.getvalue().index("<svg") :]
