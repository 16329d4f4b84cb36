"""The faults of the local broker and of sidecars that may leave the device (STREAM-042)."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from pydantic import BaseModel, ConfigDict
from roost.proplet.adapters.sidecars import SIDECAR_SUFFIX
from roost.proplet.adapters.streams.local_broker_file import read_declaration
from roost.proplet.core.data_grants import InvalidRulesError
from roost.proplet.core.mount_rules import MountRules
from roost.protocol.task.input_faults import MAX_INPUT_FAULTS, InputFault
from roost.protocol.task.problem_codes import ProblemCode

BROKER_DOWN: Final = InputFault(code=ProblemCode.LOCAL_BROKER_DOWN.value)


class SidecarFaults(BaseModel):
    """The content of a sidecar's `faults_file`. A sidecar may add keys for its own use."""

    model_config = ConfigDict(frozen=True, defer_build=True)

    faults: tuple[InputFault, ...] = ()


def faults_file(declaration: Path) -> Path:
    """Return the file in which a sidecar lists its current faults."""
    return declaration.with_name(f".{declaration.stem}.faults")


def find_input_faults(
    data_dir: Path | None, broker_file: Path | None, rules: MountRules, is_broker_down: bool | None
) -> tuple[InputFault, ...]:
    """Return the faults to report.

    Args:
        data_dir: The directory of the sidecars' declarations, if any.
        broker_file: The owner's declaration of a local broker, which need not exist.
        rules: The rules of the datasets.
        is_broker_down: The state of the services' connection; None if only sidecars can know it.
    """
    try:
        broker = None if broker_file is None else read_declaration(broker_file)
    except InvalidRulesError:
        return ()
    if broker is None:
        return ()
    listed = [*_read_sidecar_faults(data_dir)]
    is_down = BROKER_DOWN in listed if is_broker_down is None else is_broker_down
    # A fault depends on the readings, so it would bypass a secure sum or a privacy budget.
    limited = {grant.mount for grant in rules.grants if grant.sum_of or grant.budget}
    private = {None, *(limited & rules.with_own_terms)}
    may_report = broker.reports and rules.broken is None
    shared = [fault for fault in listed if may_report and fault.dataset not in private]
    return (*[BROKER_DOWN] * is_down, *shared)[:MAX_INPUT_FAULTS]


def _read_sidecar_faults(data_dir: Path | None) -> Iterator[InputFault]:
    with suppress(OSError):
        for file in sorted(data_dir.glob(f"[!.]*{SIDECAR_SUFFIX}")) if data_dir else ():
            with suppress(OSError, ValueError):
                yield from SidecarFaults.model_validate_json(faults_file(file).read_bytes()).faults
