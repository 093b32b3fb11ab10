"""Finds the mistake in an example without carrying it out: nothing here reaches a host or writes outside its folder."""

import json
import os
import re
import select
import shlex
import socket
import subprocess
import time
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby, pairwise, takewhile
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from pages import ROOT, Located
from reader import PATIENCE_S, USUAL_PORT
from transcript import steps

OPENAPI = json.loads((ROOT / "docs/reference/openapi.json").read_text())
CURL_BODY_FLAGS = ("-d", "--data", "--data-binary", "--data-raw", "--json")
SECRET = "user:" + "0123456789abcdef" * 4
AWS_VARIABLES = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")


class Mistake(Exception):
    """What is wrong with an example."""


def commands(block: Located) -> Iterator[list[str]]:
    """The words of each command in a `console` block, without the variables before it and the redirections after it."""
    for step in steps(block):
        for is_separator, group in groupby(_words(step.command, step.shown), lambda it: set(it) <= set("|&;()")):
            words = list(takewhile(lambda it: not re.fullmatch(r"[<>]+&?", it), group))
            while words and re.match(r"\w+=", words[0]):
                del words[0]
            if words and not is_separator:
                yield words


def _words(command: str, below: str) -> list[str]:
    """A command goes on in the lines below it after a backslash, or while a quotation is open."""
    for line in [*below.splitlines(), ""]:
        lexer = shlex.shlex(re.sub(r" \d>", " >", command.replace("\\\n", "")), posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        try:
            return [it or " " for it in lexer]
        except ValueError:
            command += f"\n{line}"
    raise Mistake(f"a quotation does not end: {command}")


def check_curl(words: list[str]) -> None:
    """Compares a request to a node with openapi.json. For another server, only a body in JSON is parsed."""
    addresses = [it for it in words if re.match(r"https?://|[\w.-]+:\d+/", it)]
    if not addresses:
        raise Mistake("curl has no URL")
    url = urlsplit(addresses[0] if re.match("https?://", addresses[0]) else f"//{addresses[0]}")
    flags = dict(pairwise(words))
    text = next((flags[it] for it in CURL_BODY_FLAGS if it in flags), None)
    body = json.loads(text) if text and text.startswith("{") else None
    if url.port != USUAL_PORT or url.path == "/openapi.json":
        return
    method = flags.get("-X", flags.get("--request", "GET" if text is None else "POST"))
    operation = OPENAPI["paths"].get(url.path, {}).get(method.lower())
    if operation is None:
        raise Mistake(f"there is no route {method} {url.path}")
    query = [it for it in operation.get("parameters", []) if it["in"] == "query"]
    given = {re.split(r"[.\[]", name)[0] for name, _ in parse_qsl(url.query, keep_blank_values=True)}
    _check_names(given, {it["name"] for it in query}, {it["name"] for it in query if it.get("required")})
    content = operation.get("requestBody", {}).get("content", {})
    if body is not None and "application/json" in content:
        _check_fields(body, content["application/json"]["schema"])


def _check_fields(value: object, schema: dict[str, Any]) -> None:
    if "$ref" in schema:
        _check_fields(value, OPENAPI["components"]["schemas"][schema["$ref"].rpartition("/")[2]])
    elif isinstance(value, list):
        for item in value:
            _check_fields(item, schema.get("items", {}))
    elif isinstance(value, dict) and "properties" in schema:
        _check_names(set(value), set(schema["properties"]), set(schema.get("required", [])))
        for name, field in value.items():
            _check_fields(field, schema["properties"][name])


def check_query(query: str) -> None:
    """Compares the metrics and labels of a query in PromQL with metrics.md."""
    rows = re.findall(r"^\| `(weir_\w+)` \| \w+ \|(.*?)\|", (ROOT / "docs/reference/metrics.md").read_text(), re.M)
    labels = {metric: re.findall(r"\w+", cell) for metric, cell in rows}
    metrics = set(re.findall(r"weir_\w+", query))
    _check_names(metrics, set(labels), set())
    grouped = re.findall(r"\w+", " ".join(re.findall(r"\bby \((.*?)\)", query)))
    matched = re.findall(r'(\w+)[=!~]+"', query)
    _check_names({*grouped, *matched}, {label for it in metrics for label in labels[it]}, set())


def _check_names(given: set[str], known: set[str], required: set[str]) -> None:
    if unknown := given - known:
        raise Mistake(f"unknown: {sorted(unknown)}")
    if missing := required - given:
        raise Mistake(f"missing: {sorted(missing)}")


@dataclass(frozen=True)
class Weir:
    """The real program, with a temporary folder as its home and without the variables of this process."""

    folder: Path

    def check_command(self, arguments: list[str]) -> None:
        """The parser refuses a wrong word before it comes to `--help`, at which it stops."""
        if "--" in arguments:
            raise Mistake("after `--`, the command would run")
        # A flag that lacks its value may take the first as that.
        usage = re.search(r"^Usage: (.*)", self._output(*arguments, "--help", "--help"), re.MULTILINE)
        if usage and "--help" not in arguments:
            for flag in re.findall(r" (--[\w-]+) <", usage[1]):
                if not any(it.partition("=")[0] in (flag, flag[1:3]) for it in arguments):
                    raise Mistake(f"{flag} is missing")

    def check_policy(self, text: str) -> None:
        self._output("ctl", "apply", "--check", "--file", self._file("policy.toml", text))

    def node_sections(self) -> set[str]:
        return set(tomllib.loads(self._output("server", "--print-default-config")))

    def check_node(self, text: str) -> None:
        """`restore` reads a node's file as `server` does, and then stops at the missing backup."""
        config = self._file("node.toml", text)
        result = self._run("restore", "--dry-run", "--config", config, "--data-dir", "data", "absent.backup")
        if "absent.backup" not in result.stderr:
            raise Mistake(result.stderr)

    def check_gateway(self, file: dict[str, Any]) -> None:
        """`--check` dials the cluster only if the file is right. A socket of this process stands in for the cluster."""
        self._output("certs", "--dir", ".", "--node", "1")
        variables = self._variables() | dict.fromkeys(AWS_VARIABLES, "A" * 20)
        file = self._with_own_secrets(file, variables)
        with socket.create_server(("127.0.0.1", 0)) as cluster:
            file.setdefault("cluster", {})["servers"] = [f"127.0.0.1:{cluster.getsockname()[1]}"]
            text = "".join(f"{json.dumps(key)} = {_toml(value)}\n" for key, value in file.items())
            command = [_program(), "gateway", "--check", "--config", self._file("gateway.toml", text)]
            deadline = time.monotonic() + PATIENCE_S
            with subprocess.Popen(command, cwd=self.folder, env=variables, stderr=subprocess.PIPE, text=True) as check:
                is_dialled = False
                while not is_dialled and check.poll() is None and time.monotonic() < deadline:
                    is_dialled = bool(select.select([cluster], [], [], 0.02)[0])
                check.kill()
                if not is_dialled:
                    raise Mistake(check.communicate()[1])

    def _with_own_secrets(self, table: dict[str, Any], variables: dict[str, str]) -> dict[str, Any]:
        """A gateway's table in which every file, variable and command is a stand-in."""
        certificates = {"ca": "ca.crt", "cert": "node-1.crt", "key": "node-1.key"}

        def replaced(key: str, value: Any) -> Any:
            if key == "key_command":
                signing = json.dumps({"Version": 1, "AccessKeyId": "A" * 20, "SecretAccessKey": "A" * 20})
                return ["echo", signing if "aws" in table else SECRET]
            if isinstance(value, list):
                return [replaced(key, it) for it in value]
            if isinstance(value, dict) and key != "set":
                return self._with_own_secrets(value, variables)
            if key == "credentials_file":
                keys = "".join(f"{it.lower()} = {variables[it]}\n" for it in AWS_VARIABLES)
                return self._file("aws", f"[{table.get('profile', 'default')}]\n{keys}")
            if key.endswith("_file"):
                return self._file("secret", SECRET)
            if key.endswith("_dir"):
                (self.folder / "empty").mkdir(exist_ok=True)
                return "empty"
            if key.endswith("_env") and isinstance(value, str):
                variables[value] = SECRET
            return certificates.get(key, value)

        return {key: replaced(key, value) for key, value in table.items()}

    def _file(self, name: str, text: str) -> str:
        (self.folder / name).write_text(text)
        return name

    def _variables(self) -> dict[str, str]:
        return {"HOME": str(self.folder), "PATH": os.defpath}

    def _run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [_program(), *arguments]
        return subprocess.run(command, cwd=self.folder, env=self._variables(), input="", capture_output=True, text=True)

    def _output(self, *arguments: str) -> str:
        result = self._run(*arguments)
        if result.returncode != 0:
            raise Mistake(result.stderr)
        return result.stdout


def _program() -> str:
    return str(Path(os.environ["WEIR_BIN"]).resolve())


def _toml(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)} = {_toml(it)}" for key, it in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_toml, value)) + "]"
    return json.dumps(value)
