"""Secrets and ConfigMaps as files, laid out and replaced as the kubelet does it."""

import base64
import tempfile
import urllib.error
from pathlib import Path

from control_plane import CORE


def files_of(api, volume):
    """The contents of a secret, configMap or projected volume, by path."""
    files = {}
    for source in volume.get("projected", {}).get("sources", [volume]):
        kind = "secret" if "secret" in source else "configMap"
        spec = source[kind]
        try:
            data = api.call("GET", f"{CORE}/{kind.lower()}s/{spec.get('secretName') or spec['name']}")["data"]
        except urllib.error.HTTPError as error:
            if error.code == 404 and spec.get("optional"):
                continue
            raise
        for item in spec.get("items") or [{"key": key, "path": key} for key in data]:
            text = data[item["key"]]
            files[item["path"]] = base64.b64decode(text).decode() if kind == "secret" else text
    return files


def publish(directory, files):
    """Replaces all files at once: each is a link through `..data`, which is swapped."""
    current = directory / "..data"
    if {file.name: file.read_text() for file in current.glob("*")} == files:
        return
    directory.mkdir(parents=True, exist_ok=True)
    version = Path(tempfile.mkdtemp(prefix="..", dir=directory))
    version.chmod(0o755)
    for name, text in files.items():
        (version / name).write_text(text)
    (directory / "..next").symlink_to(version.name)
    (directory / "..next").rename(current)
    for name in files:
        if not (directory / name).is_symlink():
            (directory / name).symlink_to(f"..data/{name}")
