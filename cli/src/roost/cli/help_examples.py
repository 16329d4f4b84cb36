"""The examples in the help of the most used commands, and the options that `-h` selects.

Both tables are keyed by the documented command, without `roost`.
"""

from typing import Final

EXAMPLES: Final[dict[str, tuple[str, ...]]] = {
    "init": ("my-project", "train.py"),
    "try": ("train.py --devices 4 --rounds 5", "my-project --set lr=0.05"),
    "up": ("--detach", "--listen 0.0.0.0 --proplets 0"),
    "examples": ("roost-examples",),
    "status": ("--state /var/lib/roost",),
    "doctor": ("--state /var/lib/roost",),
    "completion": ("bash > ~/.roost-completion.bash",),
    "work": ("'roost-join://…'",),
    "tune": ("--dataset fruit --vary lr=0.01,0.1 --rounds 10",),
    "experiment start": (
        "my-project --dataset fruit --rounds 10 --set lr=0.05",
        "--dataset fruit --rounds 20 --until accuracy=0.95",
        "--dataset fruit --secure-aggregation",
    ),
    "experiment show": ("first",),
    "experiment watch": ("first",),
    "experiment stop": ("first --now",),
    "experiment resume": ("first --rounds 10",),
    "round start": ("--on proplet-1,proplet-2 -k 2",),
    "round show": ("first:0002",),
    "round verify": ("first:0002",),
    "model init": ("--model fruit --dataset fruit --hidden 16",),
    "model list": ("--json",),
    "model show": ("fruit",),
    "model predict": ("new.csv --model fruit@best -o predictions.csv",),
    "model pull": ("--model fruit@best -o fruit.safetensors",),
    "model push": ("fruit.safetensors --model fruit",),
    "model export": ("--model fruit@production -o fruit.onnx",),
    "model promote": ("fruit@3 --reason 'fewer false alarms'",),
    "model protect": ("fruit",),
    "model serve": ("pumps --on hall=a",),
    "model answer": ("fruit",),
    "data import": (
        "fruit.csv --label kind --dataset fruit --on proplet-1",
        "fruit.csv --label kind --dataset fruit --dir north",
    ),
    "data add": ("photos --dataset leaves --dir north",),
    "data allow": ("--dataset fruit --training --requester ada",),
    "data collect": ("'pumps/#' --dataset pumps --label state",),
    "data local-broker": ("mqtt://127.0.0.1:1884 --read 'pumps/#'",),
    "data sent": ("--dir north",),
    "data history": ("--since 30d", "-o record.csv"),
    "stats allow": ("--dataset patients --analyses describe,glm",),
    "stats describe": ("age bmi --dataset patients --by sex",),
    "stats glm": ("'died ~ age + smoker' --family binomial --dataset patients",),
    "task run": ("program:report --on room=attic --all", "hello.wasm --env NAME=you"),
    "task show": ("report-1",),
    "task logs": ("report-1 --follow",),
    "task stop": ("report-1",),
    "service start": ("program:sensor --id sensor --on room=attic --all",),
    "schedule add": ("nightly '0 2 * * *' program:report --all",),
    "program allow": (
        "report --dataset sales -- python3 report.py",
        "disk --dir north --read / -- df -h /",
    ),
    "program review": ("--dir north",),
    "program approve": ("--dir north",),
    "image push": ("hello.wasm oci://registry.example.org/hello:1",),
    "guest run": ("hello.wasm --env NAME=you",),
    "workload reload": ("--state /var/lib/roost",),
    "device invite": ("attic --device-label room=attic",),
    "device join": ("'roost-join://…' --run", "'roost-join://…' --dir north"),
    "device list": ("--limit 20",),
    "device show": ("attic",),
    "device remove": ("attic",),
    "device phone invite": ("anna --model fruit",),
    "user add": ("ada --role analyst",),
    "broker setup": ("--listen 0.0.0.0 --host broker.example.org",),
    "broker serve": ("--state /var/lib/roost",),
    "site backup": ("site.backup --with-data",),
    "site restore": ("site.backup --state restored",),
    "site move": ("--store-url postgresql://roost@db.example.org/roost",),
}
"""The arguments of each example."""

COMMON_OPTIONS: Final[dict[str, str]] = {
    "try": "--per-round --strategy --debug --output",
    "up": "--host --public-url --phones --port --dashboard-port --backups",
    "tune": "--seeds --model --program --on --devices",
    "experiment start": "--model --program --on --round-time --detach --dry-run",
    "round start": "--model --dataset --program --set --round-time --detach",
    "model init": "--arch --layers --table --label --pretrained --torch --example",
    "model predict": "--prompt --dataset --dir",
    "model serve": "--read --publish",
    "data import": "--id --leave-out --model --replace",
    "data allow": "--on --dir --image --sum-of --epsilon",
    "data collect": "--dir --range --stop",
    "task run": "--in --out --dataset --wall-s --detach",
    "service start": "--env --dataset --health-interval --update",
    "schedule add": "--zone --on --in --out --dataset",
    "program allow": "--folder --env --write --network --on",
}
"""The options that a shortened page shows besides those of the examples.

For other commands, it shows as many options as fit.
"""
