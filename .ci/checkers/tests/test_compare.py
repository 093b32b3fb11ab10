"""The comparison of two lists, as a program."""

import subprocess
from pathlib import Path

import pytest
from changes import COMPAT, python


@pytest.mark.parametrize(
    ("before", "after", "complaint"),
    [
        ("f\n", "f\ng\ng requires x\n", ""),
        ("f\nf requires x\n", "f\n", ""),
        ("f\ng\n", "f\n", "no longer true: g"),
        ("f\n", "f\nf requires x\n", "new demand: f requires x"),
        ("\n", "f\n", "the release's interface was listed as empty"),
    ],
)
def test_it_fails_only_with_a_complaint(tmp_path: Path, before: str, after: str, complaint: str) -> None:
    (tmp_path / "before").write_text(before)
    (tmp_path / "after").write_text(after)
    command = [*python("compare.py"), str(tmp_path / "before"), str(tmp_path / "after")]
    result = subprocess.run(command, cwd=COMPAT, text=True, capture_output=True)
    assert (result.returncode, result.stderr.strip()) == (1 if complaint else 0, complaint)
