"""The open problems of a collection, for the device's owner. They need no consent (TABLE-060)."""

from contextlib import suppress
from pathlib import Path

from roost.proplet.adapters.input_faults import faults_file
from roost.protocol.task.input_faults import InputFault
from roost.protocol.task.problem_codes import ProblemCode
from roost.site.collection.declaration import CollectionFiles, CollectionStatus
from roost.site.collection.faults import StoredFaults
from roost.site.collection.feed_problems import LocalProblem, format_command
from roost.tables.mappings.stored_mapping import mapping_file
from roost.wire.name_lists import quote_names

__all__ = ["LocalProblem", "find_local_problems"]


def find_local_problems(folder: Path) -> list[LocalProblem]:
    """Return the problems that the collector of the dataset in `folder` last found, if any."""
    files, stored, reason = CollectionFiles(folder), StoredFaults(), ""
    if not files.declaration.exists():
        return []
    with suppress(OSError, ValueError):
        stored = StoredFaults.model_validate_json(faults_file(files.declaration).read_bytes())
    with suppress(OSError, ValueError):
        reason = CollectionStatus.model_validate_json(files.status.read_bytes()).problem
    explained = {problem.code: problem for problem in stored.details}
    return [explained.get(f.code) or _explain(f, folder, reason) for f in stored.faults]


def _explain(fault: InputFault, folder: Path, reason: str) -> LocalProblem:
    file, status = mapping_file(folder), f"`{format_command(folder)}`"
    texts: dict[str, tuple[str, str]] = {
        ProblemCode.LOCAL_BROKER_DOWN: (
            "the local broker is unreachable",
            "Start it. `roost data local-broker` shows its settings",
        ),
        ProblemCode.INPUT_MISSING: (
            f"no value arrives for {quote_names([*fault.inputs]) or 'any input'}",
            f'Repair the sensor, or the input\'s "topic", "path" or "hold_s" in {file}',
        ),
        ProblemCode.LABELS_UNMATCHED: (
            "the labels match no sample",
            f'Check the label\'s "id" or "time", its "wait_s", and the "zone" in {file}',
        ),
    }
    other = (reason or "the readings are not stored", f"Follow the advice of {status}")
    return LocalProblem(fault.code, *texts.get(fault.code, other))
