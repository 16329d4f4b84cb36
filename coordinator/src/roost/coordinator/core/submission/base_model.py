"""The choice of the version that a submitted experiment starts from (EXP-062, EXP-063)."""

from roost.coordinator.core.submission import model_creation
from roost.coordinator.core.submission.context import PreparationError, SubmissionContext
from roost.coordinator.core.submission_state import CREATION_PREFIX
from roost.protocol.round.base_version import select_base_topic
from roost.protocol.round.messages import ModelLine, ModelVersion
from roost.protocol.round.preparation import changed_model_name
from roost.protocol.round.topics import model_name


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
    if base == "fresh" and project is not None and _has_other_code(line, project.digest):
        model_creation.start(context, devices, changed_model_name(name, project.digest), topic)
        return None
    return version


def _has_other_code(line: ModelLine, digest: str) -> bool:
    """Return whether a model comes from other code, unlike an untrained one that a user pushed."""
    projects = {
        variant.project
        for version in line.versions
        if version.code
        for variant in version.code.variants
    }
    is_created = line.versions[0].publish_id.startswith(CREATION_PREFIX)
    return digest not in projects and (is_created or line.latest > 0)
