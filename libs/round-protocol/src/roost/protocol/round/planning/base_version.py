"""The choice of the version that a request trains, for clients and the coordinator (EXP-066)."""

import hashlib
import json
from collections.abc import Mapping
from typing import NamedTuple

from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion
from roost.protocol.round.preparation import BaseRule, changed_model_name
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.protection import list_trusted_versions
from roost.protocol.round.publish_ids import is_configure_publish_id, is_extension_publish_id
from roost.protocol.round.refit import find_incumbent
from roost.protocol.round.topics import MODEL, model_name, unquantized_topic
from roost.wire.requester import Requester


class ModelChoice(NamedTuple):
    """A model's name or a version's topic, and the rule that selects the base version from it."""

    model: str
    rule: BaseRule


class ProjectRun(NamedTuple):
    """A project's digest and the hyperparameters that it runs with. Both can shape its model."""

    digest: str
    hyperparams: Mapping[str, object]

    @property
    def settings_digest(self) -> str:
        """The digest of the code and of the hyperparameters, except those that Roost adds."""
        own = {k: v for k, v in self.hyperparams.items() if k not in ("dataset", DP_SGD)}
        text = json.dumps([self.digest, own], sort_keys=True, default=str)
        return hashlib.sha256(text.encode()).hexdigest()


def choose_model(
    index: ModelIndex, model: str, *, is_fresh: bool, project: ProjectRun | None = None
) -> ModelChoice:
    """Return the model that a request trains, which is a project's own if it has one (EXP-063).

    Args:
        index: The stored models.
        model: The name or the topic that the user specified.
        is_fresh: Whether the user asked to restart from version 0.
        project: The request's project; None if it has none.
    """
    if "/" in model:
        return ModelChoice(model, "exact")
    for digest in (project.digest, project.settings_digest) if project else ():
        if (own := changed_model_name(model, digest)) in index.models:
            model = own
    if model not in index.models:
        return ModelChoice(model, "new")
    return ModelChoice(model, "fresh" if is_fresh else "latest")


def select_base_topic(
    name: str, line: ModelLine, requester: Requester | None, *, is_fresh: bool, promote: bool
) -> str:
    """Return the topic of version 0, of the version in production, or of the newest trusted one.

    An experiment that promotes continues from production, because newer versions were rejected.
    """
    if promote and not is_fresh and (incumbent := find_incumbent(line)):
        return incumbent.topic
    trusted = list_trusted_versions(line, requester) if line.protected else ()
    newest = trusted[-1].version if trusted else line.latest
    return MODEL.format(name=name, version=0 if is_fresh else newest)


def find_last_fit(line: ModelLine, requester: Requester | None) -> ModelVersion:
    """Return the trusted version whose settings a fit of trees inherits (BOOST-009).

    This is the newest version, except for those that only extend or configure another version,
    or that restore version 0. If the model was never fitted, it is therefore version 0.
    """
    trusted = list_trusted_versions(line, requester) if line.protected else ()
    versions = trusted or line.versions
    untrained = {version.digest for version in versions if version.version == 0}
    fitted = [
        version
        for version in versions
        if version.digest not in untrained
        and not is_extension_publish_id(version.publish_id)
        and not is_configure_publish_id(version.publish_id)
    ]
    return fitted[-1] if fitted else versions[0]


def follow_extensions(index: ModelIndex, topic: str, requester: Requester | None) -> str:
    """Return the topic of a version's newest trusted extension, or else `topic` (TABLE-073)."""
    line, current = index.models.get(model_name(topic)), index.find(topic)
    if line is None or current is None:
        return topic
    extended = {current.version}
    for version in list_trusted_versions(line, requester, current):
        if version.parent in extended and is_extension_publish_id(version.publish_id):
            extended.add(version.version)
            topic = version.topic
    return topic


def restarts_accounting(model_uri: str, rule: BaseRule) -> bool:
    """Return whether a private run ignores what earlier runs spent on its base version.

    It does so only if the user asked for version 0, not if that happens to be the newest.
    """
    named = MODEL.match(unquantized_topic(model_uri))
    return rule == "fresh" or (rule == "exact" and named is not None and named["version"] == "0")
