"""A caller that knows only a gateway, which it starts itself. It knows `fetch`, `route` and `abort`.

Its argument is the `weir` program, and `runner` has to be on its path. `open` also has the gateway's `directory`,
`port` and `admin_port`, and `routes`, each with a `target`, an `api`, and the `urls` of its upstreams.
"""

import asyncio
import json
import sys
from pathlib import Path
from typing import Any

import httpx

from runner.envoy import status_of
from runner.processes import TETHER

Json = dict[str, Any]

options: Json = {}
# The runner holds some replies back for a whole round, and bounds each of its own waits.
caller = httpx.AsyncClient(verify=False, trust_env=False, timeout=None)
tasks: dict[int, asyncio.Task[None]] = {}


def config(command: Json) -> str:
    text = f'listen = "127.0.0.1:{command["port"]}"\nadmin_listen = "127.0.0.1:{command["admin_port"]}"\n'
    text += 'threads = 1\nseal_file = ""\n'
    text += f'[cluster]\nservers = {command["servers"]}\nmode = "{command["mode"]}"\n'
    text += f'ungated_after = "{command["ungated_after_ms"]}ms"\n'
    text += f'local_share = "{command["local_share"]:.0%}"\n' if command["mode"] == "local" else ""
    for route in command["routes"]:
        target, api, version = route["target"], route["api"], "/v1" if route["api"] == "openai" else ""
        text += f'[[route]]\nprefix = "/{target}{version}"\napi = "{api}"\ntarget = "{target}"\n'
        text += f"upstreams = {list(route['urls'])}\ncaller_labels = ['call']\n"
        for name, url in route["urls"].items():
            text += f'[[upstream]]\nname = "{name}"\nprovider = "{api}"\nurl = "{url}{version}"\n'
    return text


async def start(command: Json) -> Json:
    options.update(command)
    file = Path(command["directory"]) / "gateway.toml"
    file.write_text(config(command))
    # It stays in the driver's process group, which the runner ends as a whole.
    gateway = await asyncio.create_subprocess_exec(*TETHER, sys.argv[1], "gateway", "--config", file, stdout=sys.stderr)
    while await status_of(command["admin_port"], "/readyz") != 200:
        if gateway.returncode is not None:
            raise OSError("the gateway has ended")
        await asyncio.sleep(0.1)
    return {}


async def post(command: Json) -> Json:
    call = command["call"]
    headers = {"x-weir-tenant": call["tenant"], "x-weir-priority": call["priority"]}
    headers |= {"x-weir-wait-ms": str(call["deadline_ms"]), "content-type": "application/json"}
    headers |= {"x-weir-label-call": call["labels"]["call"]}
    url = f"http://127.0.0.1:{options['port']}/{call['target']}{command['path']}"
    async with caller.stream("POST", url, content=command["body"], headers=headers) as response:
        answer = {"result": "answered", "status": response.status_code, "reason": response.headers.get("x-weir-reason")}
        try:
            return answer | {"body": (await response.aread()).decode(errors="replace")}
        except httpx.TransportError:
            return answer


async def abort(command: Json) -> Json:
    tasks[command["of"]].cancel()
    return {}


async def carry_out(command: Json) -> None:
    try:
        answer = await {"open": start, "fetch": post, "route": post, "abort": abort}[command["op"]](command)
    except asyncio.CancelledError:
        answer = {"result": "error", "error": "aborted"}
    except Exception as error:
        answer = {"result": "error", "error": "other", "detail": repr(error)}
    print(json.dumps({"seq": command["seq"], "result": "ok"} | answer), flush=True)


async def main() -> None:
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        command = json.loads(line)
        tasks[command["seq"]] = asyncio.create_task(carry_out(command))


if __name__ == "__main__":
    asyncio.run(main())
