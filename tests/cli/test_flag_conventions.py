"""One flag per concept and one meaning per flag, on the whole command tree."""

import re
from collections import defaultdict

from tests.cli.test_help import COMMANDS, options
from tests.cli.test_vocabulary import SHORT_FORMS

OPTIONS = {
    (name.removeprefix("roost "), flag): option
    for name, context in COMMANDS.items()
    if name.split()[1] not in SHORT_FORMS
    for option in options(context)
    for flag in option.opts
    if flag.startswith("--")
}
VISIBLE = {key: option for key, option in OPTIONS.items() if not option.hidden}

# The meaning of each flag that several nouns describe differently, as a pattern for its help.
MEANINGS = {
    "--after": "earlier task",
    "--alert-command": "command",
    "--alert-url": "URL",
    "--all": r"^(List|Include) ",
    "--analysis-only": "statistics",
    "--arch": "model",
    "--at-once": "devices",
    "--broker": "broker",
    "--by": "column|group",
    "--ca": "CA certificate",
    "--columns": "columns",
    "--csv": "CSV",
    "--data-dir": "data folder|folder as a read-only dataset",
    "--dataset": "dataset|table|its data",
    "--detach": "not wait|return when",
    "--dictionary": "data dictionary",
    "--dir": "^Folder .*device",
    "--env": "environment variable",
    "--epsilon": "privacy",
    "--evaluate-every": "federated evaluation",
    "--exact-words": "distinguish categories",
    "--export": "copy it",
    "--file": "^Read the (request|settings)",
    "--follow": "stream",
    "--folder": "broker's configuration",
    "--for": "such as 90s",
    "--gpu": "GPU",
    "--holdout": "fraction",
    "--host": "name or address",
    "--id": r"\bid\b",
    "--image": "^(Guest|Program) that",
    "--in": "/in/NAME",
    "--keep": "^Retain --out",
    "--key": "(private|public|signing) key",
    "--kind": "kind of data",
    "--label": "to predict",
    "--leave-out": "exclude|not an input",
    "--listen": "address",
    "--max-rows": "newest N rows",
    "--memory-mb": "memory limit",
    "--mlflow": "MLflow",
    "--model": "model",
    "--monitor": "version must",
    "--name": "name of the study|store the run",
    "--node": "name .*tasks",
    "--objective": "metric",
    "--off": "resume the schedule",
    "--on": "proplet|device",
    "--once": "and exit",
    "--out": "/out",
    "--output": "file|folder",
    "--per-round": "client sampling",
    "--phones": "phone",
    "--port": "port",
    "--positive": "class",
    "--predict": "classification",
    "--program": "program",
    "--proplets": "number of proplets",
    "--publish": "topic",
    "--python": "interpreter",
    "--read": "topic",
    "--reason": "reason|explanation",
    "--remove": "^Remove",
    "--replace": "overwrite|instead of",
    "--reset": "discard|reset",
    "--resume": "continue",
    "--rounds": "number of rounds",
    "--seed": "seed",
    "--seeds": "random seeds",
    "--session-expiry": "messages wait",
    "--set": "^(Set|Override) a .*=",
    "--shape": "shape|height and width",
    "--since": "start",
    "--stay": "^Keep .*(running|process)",
    "--stride": "from one window",
    "--sum-of": "secure (sum|aggregation)",
    "--targets": "forecast",
    "--tasks": "Kafka topic",
    "--tensorboard": "TensorBoard",
    "--threshold": "positive",
    "--time-column": "column",
    "--timeout": "seconds",
    "--tokenizer": "split text",
    "--topic": "topic",
    "--until": "stopping|end of|censored",
    "--user": "user",
    "--vocabulary": "list of words",
    "--wall-s": "kill the program",
    "--weights": "column of positive weights",
    "--words": "categorical",
    "--workloads": "workload bindings",
    "--yes": "confirmation|accept",
    "--zone": "time zone",
}
# Released flags with another meaning. Do not add to this list; choose another flag.
OTHER_MEANINGS = {
    "--after": {"device list"},  # the previous page's last device
    "--all": {"task run", "service start", "schedule add"},  # every matching device
    "--export": {"data local-broker"},  # topics that may leave the device
    "--file": {  # the rules or the programs of a proplet that has not enrolled
        "data allow", "data budget", "data local-broker", "data policy", "data sent", "stats allow",
        "program allow", "program list", "program remove", "program show",
    },
    "--folder": {"program allow"},  # the working directory
    "--host": {"device phone bridge"},  # the address to listen on
    "--id": {"data import", "model init"},  # the column that identifies a person
    "--keep": {"guest run", "site backup"},  # a storage folder; a number of backups
    "--key": {"data import"},  # the column that identifies a row
    "--kind": {"broker cluster", "device remove"},  # the kind of broker, or of device
    "--label": {"device phone invite"},  # a class
    "--max-rows": {name for name, flag in VISIBLE if flag == "--per-device"} - {"stats allow"},
    "--name": {"kafka copy"},  # an MQTT client id
    "--node": {"broker cluster"},  # a broker node's address
    "--off": {"broker cluster", "device trust"},  # leave the cluster; end the trust
    "--once": {"data dictionary publish"},  # columns that are recorded once
    "--publish": {"stats glm", "stats cox"},  # the name of a new model
    "--read": {"program allow"},  # a path
    "--resume": {"data budget"},  # accept a restored ledger
    "--tasks": {"data budget"},  # list the charged tasks
    "--weights": {"model init"},  # pretrained parameters
}  # fmt: skip
# The only flag of each concept, and a pattern for the flags and help texts that would duplicate it.
CONCEPTS = {
    "--model": r"--(model-name|version) |\S+ (Name of the .*model|Model (to|version)|Base model)",
    "--dir": r"--(device-dir|proplet-state) |\S+ .*(folder|file) of (a|an enrolled) device\b",
    "--on": r"--(participants|proplet|device|devices|nodes) ",
    "--dataset": r"--(data|mount) |\S+ (Name of the (dataset|table)|Dataset )",
    "--output": r"--(out-file|outfile|to) |\S+ File (or directory )?to (write|save)",
    "--yes": r"--(confirm|no-confirm) |\S+ Skip the confirmation",
    "--detach": r"--(no-wait|background) |\S+ (Do not wait|Return when)",
}
SIMILAR_FLAGS = {
    ("data budget", "--proplet-state"),  # for a proplet that has no device folder
    ("program allow", "--device"),  # a file in /dev
    ("try", "--devices"),  # the number of simulated devices
    ("tune", "--devices"),
}
# These commands create a model, or leave the version to each round.
WITHOUT_VERSION = {"model init", "model push", "device phone invite"}
# The owner's commands that need no device's folder.
WITHOUT_DIR = {"data digits", "data dictionary list", "data dictionary publish",
               "data dictionary show", "guest run"}  # fmt: skip


def test_each_flag_has_one_meaning():
    differing = defaultdict(set)
    for (name, flag), option in VISIBLE.items():
        if flag in MEANINGS and not re.search(MEANINGS[flag], option.help, re.IGNORECASE):
            differing[flag].add(name)
    assert differing == OTHER_MEANINGS


def test_a_flag_that_nouns_describe_differently_is_in_the_table_of_meanings():
    nouns, texts = defaultdict(set), defaultdict(set)
    for (name, flag), option in VISIBLE.items():
        nouns[flag].add(name.split()[0])
        texts[flag].add(option.help)
    shared = {flag for flag in nouns if len(nouns[flag]) > 1 and len(texts[flag]) > 1}
    assert shared - MEANINGS.keys() == set()


def test_each_concept_has_one_flag():
    duplicates = {
        (name, flag)
        for (name, flag), option in VISIBLE.items()
        for only, pattern in CONCEPTS.items()
        if flag != only and re.match(pattern, f"{flag} {option.help}", re.IGNORECASE)
    }
    assert duplicates == SIMILAR_FLAGS


def test_every_model_command_takes_a_model_with_a_version():
    models = {name: option for (name, flag), option in VISIBLE.items() if flag == "--model"}
    assert {name for name, _ in OPTIONS if name.startswith("model ")} - {*models} == {"model list"}
    plain = {name for name, option in models.items() if "NAME[@VERSION]" not in option.metavar}
    assert plain == WITHOUT_VERSION


def test_every_device_side_command_takes_dir():
    nouns = ("data ", "program ", "guest ", "stats allow", "device join", "device leave")
    names = {name for name, _ in OPTIONS if name.startswith(nouns)}
    assert {name for name in names if (name, "--dir") not in VISIBLE} == WITHOUT_DIR


def test_no_flag_is_hidden_except_an_internal_one_and_a_guess():
    assert OPTIONS.keys() - VISIBLE.keys() == {("up", "--ready-fd"), ("schedule add", "--cron")}
