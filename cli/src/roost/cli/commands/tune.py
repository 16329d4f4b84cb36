"""`roost tune`: a few settings side by side, to find a good one."""

import json
import shlex
from pathlib import Path
from typing import Any

import click
from roost.cli import chart
from roost.cli.errors import CliError
from roost.cli.options import Call, remote
from roost.cli.orders import merge
from roost.cli.output import saving
from roost.cli.round_options import ROUNDS, experiment_options, round_options
from roost.cli.tables import for_tables
from roost.cli.tuning.judging import Measure, Tried, advice, ranked
from roost.cli.tuning.runs import Entry, Tuning
from roost.cli.tuning.settings import MOST_RUNS, STRATEGY, USUAL, applied, combinations, name_of
from roost.cli.views import Row
from roost.client.ids import fresh_id, require_id
from roost.client.orders import Fields, complete, with_labels
from roost.client.rule import keeping_rule
from roost.client.validation import check_features
from roost.protocol.round.baseline import BASELINE
from roost.protocol.round.compatibility import Feature
from roost.protocol.round.messages import RoundPolicy

_WEEK_S = 604_800
_TUNING = frozenset({Feature.TUNING})


@click.command("tune")
@click.option(
    "--vary",
    multiple=True,
    metavar="NAME=A,B,…",
    show_default=USUAL[0],
    help="Values of a hyperparameter, or of `strategy`, to try. Can be repeated: each combination "
    "is tried.",
)
@click.option(
    "--seeds",
    type=click.IntRange(1, MOST_RUNS),
    default=1,
    help="Run each setting so often, with other random numbers, and take the mean.",
)
@click.option("--keep-all", is_flag=True, help="Let bad settings run to the end, too.")
@click.option(
    "--picture",
    type=click.Path(dir_okay=False, path_type=Path),
    default=Path("tune.svg"),
    help="SVG file that gets the curves.",
)
@click.option("--data", "mount", metavar="MOUNT", help="Train on the proplets' data of this name.")
@experiment_options
@round_options
@remote
def tune(
    call: Call,
    vary: tuple[str, ...],
    seeds: int,
    keep_all: bool,
    picture: Path,
    mount: str | None,
    file: Path | None,
    **options: Any,
) -> None:
    """Try a few settings side by side on the same devices, and say which learns best.

    Each is an experiment on a copy of the model's first version, or of the version that --model
    names. Those that are far behind after a quarter or half of the rounds are dropped.
    """
    settings = combinations(vary or USUAL, seeds)
    order = _common(call, merge(file, options), mount, len(settings) * seeds)
    tuning = Tuning(call, order)
    call.out.note(
        f"{len(settings)} settings learn for {order['rounds']} rounds, as the experiments "
        f"{order['experiment_id']}-1 to -{len(settings) * seeds}"
    )
    tuning.run(settings, seeds, drops=not keep_all)
    assert tuning.measure is not None
    _tell(call, tuning, tuning.measure, picture)


def _common(call: Call, given: Fields, mount: str | None, runs: int) -> Fields:
    """The order that all runs share."""
    check_features(given, _TUNING)
    name = require_id("experiment", given.get("experiment_id", fresh_id("tune")))
    with call.wire() as wire:
        given = with_labels(wire, keeping_rule(given))
        if mount is not None:
            given = for_tables(call, wire, mount, given)
        fresh = {} if "/" in str(given.get("model_uri")) else {"fresh": True}
        whole = {"rounds": ROUNDS, **given, **fresh, "experiment_id": name}
        checked = mount is not None
        order = complete(wire, whole, model_is_checked=checked, tell=call.out.note, extra=_TUNING)
    # A device trains for one run after the other, and each has the time that one alone would have.
    alone_s = order.get("timeout_s", RoundPolicy.model_fields["timeout_s"].default)
    return {"guest_s": alone_s, **order, "timeout_s": min(_WEEK_S, alone_s * runs)}


def _tell(call: Call, tuning: Tuning, measure: Measure, picture: Path) -> None:
    """Show the table, write the picture, and say what to do next."""
    tried = [each.tried for each in tuning.entries]
    order = ranked(tried, measure)
    places = [*order, *(each for each in tried if each not in order)]
    rows = [_row(tuning.entries[tried.index(each)], measure) for each in places]
    call.out.table(list(dict.fromkeys(name for row in rows for name in row)), rows, empty="")
    best = order[0]
    if best.ended is not None:
        raise CliError("no setting ran to its end")
    curves = {name_of(t.setting): [sorted(c.items()) for c in t.curves if c] for t in order}
    grey = [name_of(each.setting) for each in order if each.ended is not None]
    are_shares = measure.name == "accuracy" and max(t.value(measure) for t in order) <= 1
    drawn = chart.draw(f"{measure.name}, held out", curves, grey, are_shares=are_shares)
    with saving(picture) as out:
        out.write(drawn.encode())
    notes, options = [*advice(tried, measure, tuning.order["rounds"])], _options(tuning, best)
    told = {"best": best.setting, "advice": notes, "options": options, "picture": str(picture)}
    lines = [f"\nBest: {name_of(best.setting)}", *notes, f"To learn with it: {options}"]
    call.out.result(told, "\n  ".join([*lines, f"The curves are in {picture}"]))


def _row(entry: Entry, measure: Measure) -> Row:
    tried, values = entry.tried, entry.tried.values(measure)
    row: Row = {**tried.setting, f"best {measure.name}": tried.value(measure) if values else None}
    baselines = [result[BASELINE] for result in entry.rows[0] if BASELINE in result]
    if baselines and measure.name == "accuracy":
        row["majority class"] = baselines[-1]
    if len(entry.experiments) > 1:
        row |= {"least": min(values, default=None), "most": max(values, default=None)}
    first = tried.curves[0]
    made = {each["round"]: each["model"] for each in entry.rows[0]}
    version = made[measure.best(first)] if first else None
    return {**row, "best version": version, "message": tried.ended}


def _options(tuning: Tuning, best: Tried) -> str:
    """What `roost experiment start` is told for a setting."""
    hyperparams = json.dumps(applied(tuning.order, best.setting)["hyperparams"])
    strategy = ["--strategy", best.setting[STRATEGY]] if STRATEGY in best.setting else []
    return shlex.join([*strategy, "--hyperparams", hyperparams])
