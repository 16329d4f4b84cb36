"""Looking up a version in the model index. A device without NumPy can import this module."""

from roost.client.errors import NotFound, RoostError
from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion
from roost.protocol.round.objective import objective_hint
from roost.protocol.round.promotion import PRODUCTION
from roost.protocol.round.topics import MODEL, PRODUCTION_MODEL

_MAX_VERSIONS_SHOWN = 5


def select_version(index: ModelIndex | None, name: str, which: str) -> ModelVersion:
    """Look up a version in a given index. See `roost.client.models.find_version`."""
    if index is None or not index.models:
        raise NotFound(
            "there is no model yet, or no model server is running; `roost doctor` shows which"
        )
    if (by_topic := index.find(which)) is not None:
        return by_topic
    if (topic := MODEL.match(which)) is not None:
        raise NotFound(
            f"{which} does not exist, or has been deleted by `roost model remove` or by the limits "
            f"ROOST_KEEP_VERSIONS and ROOST_KEEP_GB; {_describe_stored(index, topic['name'])}"
        )
    if aliased := production_alias_name(name if which == "latest" else which):
        name, which = aliased, PRODUCTION
    versions = model_versions(index, name)
    if which in ("best", PRODUCTION) and versions:
        return _resolve_alias(index.models[name], name, which)
    wanted = str(index.models[name].latest) if which == "latest" and versions else which
    for version in versions:
        if str(version.version) == wanted.removeprefix("v"):
            return version
    missing = f"version {which} of {name}" if versions else f"model {name!r}"
    raise NotFound(f"there is no {missing}; {_describe_stored(index, name)}")


def production_alias_name(reference: str) -> str | None:
    """Return the model's name in `NAME@production` or the alias's topic; None for other text."""
    name, _, alias = reference.rpartition("@")
    topic = PRODUCTION_MODEL.template.format(name=name) if alias == PRODUCTION else reference
    fields = PRODUCTION_MODEL.match(topic)
    return fields["name"] if fields else None


def _resolve_alias(line: ModelLine, name: str, which: str) -> ModelVersion:
    """Return a model's `production` or `best` version, or explain why it has none."""
    if which == PRODUCTION:
        if (production := line.production) is not None:
            return production
        raise NotFound(
            f"no version of {name} is in production; run `roost model promote "
            f"{name}@VERSION`, or train it with `roost experiment start --promote`"
        )
    if (best := line.best) is not None:
        return best
    if any(version.test or version.evaluation for version in line.versions):
        raise RoostError(
            f"{name} has no best version, because its metrics match no objective. Choose a "
            f"version from `roost model list`; to rank new ones, {objective_hint()}"
        )
    raise RoostError(
        f"no version of {name} has been evaluated yet: a version is evaluated by the first "
        "round that starts from it, on devices with at least 200 samples"
    )


def model_versions(index: ModelIndex, name: str) -> tuple[ModelVersion, ...]:
    """Return the stored versions of `name`, oldest first; empty if there is no such model."""
    return index.models[name].versions if name in index.models else ()


def _describe_stored(index: ModelIndex, name: str) -> str:
    """List a model's newest versions or, if it has none, the stored models."""
    if versions := model_versions(index, name):
        return "the newest are " + ", ".join(v.topic for v in versions[-_MAX_VERSIONS_SHOWN:])
    return f"available models: {', '.join(sorted(index.models))}"
