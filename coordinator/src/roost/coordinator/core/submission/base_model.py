"""The choice of the version that a submitted experiment starts from (EXP-062, EXP-063)."""

from roost.coordinator.core import kinds
from roost.coordinator.core.submission import model_creation
from roost.coordinator.core.submission.context import PreparationError, SubmissionContext
from roost.coordinator.core.submission.state import CREATION_PREFIX
from roost.protocol.round.messages import ModelLine, ModelVersion
from roost.protocol.round.planning.base_version import ProjectRun, select_base_topic
from roost.protocol.round.preparation import changed_model_name
from roost.protocol.round.topics import model_name
from roost.wire.ids import DERIVED_SEPARATOR


def await_base_model(context: SubmissionContext, devices: list[str]) -> ModelVersion | None:
    """Return the base version, or None while one of `devices` has yet to create it.

    Raises:
        PreparationError: If the version was deleted, or no device can create it.
    """
    base, project = context.preparation.base, context.preparation.project
    topic = context.experiment.model_uri
    name = model_name(topic)
    line = context.index.models.get(name)
    if line is None and base == "new":
        model_creation.start(context, devices, name)
        return None
    if line is not None and base in ("latest", "new"):
        promote = bool(context.request.promote)
        topic = select_base_topic(name, line, is_fresh=False, promote=promote)
    version = context.index.find(topic)
    if line is None or version is None:
        raise PreparationError(
            f"{topic} was deleted while the experiment waited; submit it again with a model from "
            "`roost model list`"
        )
    if base == "fresh" and project is not None:
        run = ProjectRun(project.digest, context.request.hyperparams)
        if digest := _find_change(context, line, run):
            model_creation.start(context, devices, changed_model_name(name, digest), topic)
            return None
    return version


def _find_change(context: SubmissionContext, line: ModelLine, run: ProjectRun) -> str | None:
    """Return the digest of new code or settings that may give a model other tensors, or None.

    A model that a user pushed is replaced only after other code has trained it.
    """
    projects = {
        variant.project
        for version in line.versions
        if version.code
        for variant in version.code.variants
    }
    is_created = line.versions[0].publish_id.startswith(CREATION_PREFIX)
    if run.digest not in projects:
        return run.digest if is_created or line.latest > 0 else None
    return run.settings_digest if is_created and not _has_trained(context, line, run) else None


def _has_trained(context: SubmissionContext, line: ModelLine, run: ProjectRun) -> bool:
    """Return whether a stored experiment has trained a model with the same code and settings."""
    names = {version.publish_id.partition(DERIVED_SEPARATOR)[0] for version in line.versions}
    stored = filter(None, (context.changes.get(kinds.EXPERIMENT, name) for name in sorted(names)))
    return any(
        request.task_wasm_image == context.request.task_wasm_image
        and ProjectRun(run.digest, request.hyperparams).settings_digest == run.settings_digest
        for request in (experiment.request for experiment in stored)
    )
