"""Adds the masked parts of a round again, and compares the total with what the coordinator got."""

from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from roost.chassis.core import migrations_of
from roost.chassis.store import Store
from roost.cli.errors import CliError
from roost.cli.state import StateDir
from roost.cli.upkeep.contents import DATABASE
from roost.cli.upkeep.snapshot import copy_database
from roost.protocol.round.model import encode_safetensors, is_json, parse_model
from roost.protocol.round.tensorfile import read_layout
from roost.protocol.round.totals import as_differences, read_total
from roost.protocol.task.topics import SUM_SERVER
from roost.sum_server.adapters.adding import make_total
from roost.sum_server.core.handle import SumServerCore, add_again
from roost.sum_server.core.messages import plan_of
from roost.sum_server.core.states import PART, SUM, Part, Sum, part_id
from roost.sums import masks
from roost.sums.adder import NotAdded


def add_parts_again(state: StateDir, round_id: str, counted: Path, base: bytes) -> tuple[int, int]:
    """Return how many devices are in a round's sum, and how many members agreed to that.

    Args:
        state: The state folder of the sum server's machine.
        round_id: Which round.
        counted: What the coordinator averaged.
        base: The model that the round began with.

    Raises:
        CliError: the parts are no longer kept, or their total is another one.
    """
    folder = state.service(SUM_SERVER)
    told, parts = _kept(folder, round_id)
    plan = plan_of(told)
    signatures = {int(n): bytes.fromhex(each) for n, each in told.signatures.items()}
    agreed = masks.agreed(plan, told.present, signatures)
    if agreed < plan.says.need:
        raise CliError(
            f"{agreed} members signed which devices are in the sum of round {round_id}, and "
            f"{plan.says.need} had to"
        )
    with TemporaryDirectory(prefix="roost-") as name:
        into = Path(name, "total")
        try:
            make_total(add_again(told, parts), folder / "parts", into)
        except (masks.NotOpened, NotAdded) as why:
            raise CliError(f"the parts of round {round_id} cannot be added again: {why}") from why
        total = into.read_bytes()
    content = encode_safetensors(parse_model(base).tensors, {}) if is_json(base) else base
    made = as_differences(total, read_total(total).share, read_layout(content).entries)
    if made != counted.read_bytes():
        raise CliError(
            f"the update that the coordinator counted in round {round_id} is not the sum of the "
            "parts that devices handed in"
        )
    return len(told.present), agreed


def _kept(folder: Path, round_id: str) -> tuple[Sum, dict[int, Part]]:
    gone = CliError(
        f"the parts of round {round_id} are no longer kept: the sum server keeps those of the last "
        "five sums. Run this on its machine, and name its state folder with --state"
    )
    if not (folder / DATABASE).exists():
        raise gone
    with TemporaryDirectory(prefix="roost-") as name:
        copy = Path(name, DATABASE)
        copy_database(folder / DATABASE, copy)
        core = SumServerCore
        with closing(Store(copy, core.kinds, core.effects, migrations_of(core))) as store:
            told: Sum | None = store.get((SUM, round_id))
            if told is None or not told.plan:
                raise gone
            return told, {n: store.get((PART, part_id(round_id, n))) for n in told.present}
