"""The index: all released versions by model, oldest first, and the last refusals."""

from collections.abc import Iterable

from roost.chassis.core import View
from roost.model_server.core.states import Refusals, Version
from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion, RefusedPublish
from roost.wire.refusal import Refused


def versions_of(name: str, view: View) -> list[Version]:
    """Return all versions of a model in their order, those on their way included."""
    versions = [each for each in view.all("version").values() if each.name == name]
    return sorted(versions, key=lambda each: each.version)


def released(view: View) -> list[Version]:
    """Return the versions that are on disk and on their topics."""
    return [each for each in view.all("version").values() if each.released]


def unreleased(view: View) -> list[Version]:
    """Return the versions that are on their way."""
    return [each for each in view.all("version").values() if not each.released]


def refusals(view: View) -> tuple[RefusedPublish, ...]:
    """Return the last publish requests that were turned down."""
    kept: Refusals | None = view.get("refusals", "")
    return kept.last if kept else ()


def index_text(versions: Iterable[Version], refused: tuple[RefusedPublish, ...]) -> str:
    """Return the index of these versions."""
    lines: dict[str, list[Version]] = {}
    for each in sorted(versions, key=lambda each: (each.name, each.version)):
        lines.setdefault(each.name, []).append(each)
    models = {
        name: ModelLine(latest=line[-1].version, versions=tuple(map(_entry, line)))
        for name, line in lines.items()
    }
    return ModelIndex(models=models, refusals=refused).encode().decode()


def best(versions: list[Version]) -> Version | None:
    """Return the best version of a model; None if none was measured."""
    if not versions:
        return None
    entries = tuple(map(_entry, versions))
    found = ModelLine(latest=versions[-1].version, versions=entries).best
    return next((each for each in versions if found and each.version == found.version), None)


def current(view: View) -> str:
    """Return the index of what is released now."""
    return index_text(released(view), refusals(view))


def listed(text: str) -> list[Version]:
    """Return the versions that an index lists; none if it is no index."""
    try:
        index = ModelIndex.decode(text.encode())
    except Refused:
        return []
    return [_listed(name, each) for name, line in index.models.items() for each in line.versions]


def _entry(version: Version) -> ModelVersion:
    return ModelVersion(
        version=version.version,
        topic=version.topic,
        digest=version.digest,
        sha256=version.sha256,
        size=version.size,
        form=version.form,
        parent=version.parent,
        publish_id=version.publish_id,
        metrics=dict(version.metrics),
        evaluation=version.evaluation,
        test=version.test,
        measured_by=version.measured_by,
        architecture=version.architecture,
        privacy=version.privacy,
    )


def _listed(name: str, entry: ModelVersion) -> Version:
    return Version(
        name=name,
        version=entry.version,
        topic=entry.topic,
        digest=entry.digest,
        sha256=entry.sha256,
        size=entry.size,
        form=entry.form,
        parent=entry.parent,
        publish_id=entry.publish_id,
        released=True,
        privacy=entry.privacy,
    )
