"""The choice of the version that a submitted experiment starts from (EXP-062, EXP-063)."""

from roost.coordinator.core import kinds
from roost.coordinator.core.submission import model_creation
from roost.coordinator.core.submission.context import SubmissionContext
from roost.coordinator.core.submission.state import CREATION_PREFIX
from roost.protocol.round.messages import ModelLine, ModelVersion
from roost.protocol.round.planning.base_version import ProjectRun, select_base_topic
from roost.protocol.round.preparation import PreparationError, changed_model_name
from roost.protocol.round.topics import model_name
from roost.wire.ids import DERIVED_SEPARATOR


def create_missing_model(context: SubmissionContext) -> bool:
    """Ask a device to create the model; return True once the model exists."""
    name = model_name(context.experiment.model_uri)
    if name not in context.index.models:
        model_creation.start(context, name)
    return name in context.index.models


def compare_model(context: SubmissionContext) -> bool:
    """Ask a device for a changed project's model; return True once the base version is settled."""
    topic, project = select_base(context).topic, context.preparation.project
    assert project is not None
    name, run = model_name(topic), ProjectRun(project.digest, context.request.hyperparams)
    is_settled = context.preparation.base != "fresh"
    digest = None if is_settled else _find_change(context, context.index.models[name], run)
    if digest is not None:
        model_creation.start(context, changed_model_name(name, digest), topic)
    return digest is None


def select_base(context: SubmissionContext) -> ModelVersion:
    """Return the version that the experiment would start from now.

    Raises:
        PreparationError: If the version was deleted.
    """
    topic = context.experiment.model_uri
    name = model_name(topic)
    if (line := context.index.models.get(name)) and context.preparation.base in ("latest", "new"):
        user, promote = context.experiment.requester, bool(context.request.promote)
        topic = select_base_topic(name, line, user, is_fresh=False, promote=promote)
    if (version := context.index.find(topic)) is None:
        raise PreparationError(
            f"{topic} was deleted while the experiment waited; submit it again with a model from "
            "`roost model list`"
        )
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
