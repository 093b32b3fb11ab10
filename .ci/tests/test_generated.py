"""The constants that all clients share are generated from one file."""

import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
GENERATOR = ".ci/generate/common.py"


def generate(root, *arguments):
    return subprocess.run([sys.executable, root / GENERATOR, *arguments], capture_output=True, text=True)


def test_the_generated_files_are_current():
    checked = generate(ROOT, "--check")
    assert checked.returncode == 0, checked.stderr


def test_a_missing_or_edited_file_is_noticed(tmp_path):
    for name in (GENERATOR, "client/common.toml"):
        (tmp_path / name).parent.mkdir(parents=True)
        shutil.copy(ROOT / name, tmp_path / name)
    missing = generate(tmp_path, "--check").stderr.removeprefix("out of date: ").partition(";")[0].split(", ")
    for name in missing:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
    assert [generate(tmp_path).returncode, generate(tmp_path, "--check").returncode] == [0, 0]
    (tmp_path / missing[0]).write_text("edited")
    checked = generate(tmp_path, "--check")
    assert (checked.returncode, checked.stderr.partition(";")[0]) == (1, f"out of date: {missing[0]}")
