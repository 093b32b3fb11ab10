"""The program in the project's README."""

import json
import re
import subprocess
import sys
from pathlib import Path

from pasted import dev_port
from servers import PACKAGE, WEIR, eventually, running


def test_the_readme_runs_as_written_but_for_its_ports(temporal: str, tmp_path: Path) -> None:
    blocks = re.findall(r"```python\n(.*?)```", (PACKAGE.parents[1] / "README.md").read_text(), re.DOTALL)
    [text] = [block for block in blocks if "WeirPlugin" in block]
    port, program = dev_port(), tmp_path / "hello.py"
    for written, own in {"127.0.0.1:7233": temporal, "127.0.0.1:7400": f"127.0.0.1:{port}"}.items():
        assert written in text
        text = text.replace(written, own)
    program.write_text(text)

    def used() -> list[int]:
        command = [WEIR, "ctl", f"--server=127.0.0.1:{port}", "--output=json", "target", "demo/chat"]
        return [limit["used"] for limit in json.loads(subprocess.check_output(command))["limits"]]

    log = tmp_path / "weir.log"
    with running([WEIR, "dev", "--port", port, "--data", "data"], log):
        eventually(lambda: "admit" in log.read_text(), "weir dev prints its commands")
        assert "Hello" in subprocess.check_output([sys.executable, program], text=True, timeout=100)
        assert used() == [1, 640]
