"""Run the ServerApp or the ClientApp of a Flower app on Roost."""

import argparse
import os
import re
import sys
from importlib import import_module, metadata
from pathlib import Path

TESTED_VERSIONS = ("1.41", "1.42", "1.47")  # The adapter uses private parts of Flower.

parser = argparse.ArgumentParser(prog="python -m roost_flower", description=__doc__)
sides = parser.add_subparsers(dest="side", required=True)
server = sides.add_parser("server", help="run the ServerApp, like `flwr run`")
client = sides.add_parser("client", help="run the ClientApp, as a program of a proplet")
for side, option in ((server, "--run-config"), (client, "--node-config")):
    side.add_argument("app", type=Path, nargs="?", default=".", help="folder of the app")
    side.add_argument(option, dest="config", action="append", help="'KEY=VALUE …' or a TOML file")
server.add_argument("--program", default="flower", help="name of the allowed program")
server.add_argument("--broker", help="broker URL (default: as for the `roost` command)")
server.add_argument("--state", default=".roost", help="state folder of a local `roost up`")
server.add_argument("--node-timeout", type=float, default=60, help="seconds a node may be offline")
options = parser.parse_args()

version = next((found.version for found in metadata.distributions(name="flwr")), "none")
series, *tested = (
    [int(number) for number in re.findall(r"\d+", text)[:2]] for text in (version, *TESTED_VERSIONS)
)
if series not in tested:
    problem = f"the adapter supports Flower {', '.join(TESTED_VERSIONS)}; found {version}"
    fix = f"run `{sys.executable} -m pip install 'flwr=={TESTED_VERSIONS[-1]}.*'`"
    if series < tested[0]:
        sys.exit(f"error: {problem}; {fix}")
    sys.stderr.write(f"warning: {problem}; if it fails, {fix}\n")
if options.side == "client" and "ROOST_TASK" not in os.environ:
    sys.exit("error: a proplet must start the client; see `roost program allow --help`")
os.environ |= {"FLWR_TELEMETRY_ENABLED": "0", "FLWR_DISABLE_UPDATE_CHECK": "1"}
import_module(f"roost_flower.{options.side}").main(options)
