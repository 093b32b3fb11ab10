"""Ends a run with the table of growth, in Markdown."""

import pytest


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = [*terminalreporter.getreports("passed"), *terminalreporter.getreports("failed")]
    rows = [row for report in reports for name, row in report.user_properties if name == "growth"]
    if rows:
        terminalreporter.section("growth")
        terminalreporter.line(f"| {' | '.join(rows[0])} |")
        terminalreporter.line("|---|" + "--:|" * (len(rows[0]) - 1))
        for row in rows:
            terminalreporter.line(f"| {' | '.join(row.values())} |")
