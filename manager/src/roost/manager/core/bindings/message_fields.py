"""The fields of a launch message that a binding's rule reads."""

from collections.abc import Iterable, Iterator
from itertools import zip_longest

from roost.manager.core.bindings.message_variables import is_variable
from roost.manager.core.bindings.model import (
    LaunchRule,
    Node,
    TemplateList,
    TemplateObject,
    TemplateScalar,
)
from roost.manager.core.bindings.string_templates import EACH
from roost.wire.spelling import FieldTree, find_near_miss


def fields_read_by(rule: LaunchRule) -> FieldTree:
    """Return the fields that a rule reads. An object that it passes on whole may hold anything."""
    return _tree(path for path in _paths_read_by(rule) if not is_variable(path))


def variables_read_by(rule: LaunchRule) -> set[str]:
    """Return the message variables that a rule reads, such as ``$1``."""
    return set(filter(is_variable, _paths_read_by(rule)))


def find_misspelled_defaults(rule: LaunchRule) -> Iterator[tuple[str, str]]:
    """Yield each unused default that is a near miss of a field the rule reads, with that field."""
    paths = _paths_read_by(rule)
    for name in (name for name, _ in rule.defaults if name not in paths):
        if intended := min((path for path in paths if _resembles(name, path)), default=None):
            yield name, intended


def output_defaults(rule: LaunchRule) -> dict[str, str]:
    """Return the defaults that select a rule's outputs. Other defaults may hold secrets."""
    outputs = dict(rule.task.items).get("outputs")
    paths = {
        path
        for output in (outputs.items if isinstance(outputs, TemplateList) else ())
        if isinstance(output, TemplateObject)
        for condition in output.conditions
        for path in condition.field.paths
    }
    return {name: value for name, value in rule.defaults if name in paths}


def _resembles(written: str, path: str) -> bool:
    """Compare dotted paths level by level, since a common prefix makes any two look alike."""
    levels = zip_longest(written.split("."), path.split("."), fillvalue="")
    return all(find_near_miss(name, (known,)) for name, known in levels)


def _paths_read_by(rule: LaunchRule) -> set[str]:
    paths = {*rule.key.paths, *_paths(rule.task)}
    paths.update(name for rejection in rule.rejections for name, _ in rejection.when)
    return paths if rule.for_each is None else paths - {EACH} | {rule.for_each}


def _paths(node: Node) -> Iterator[str]:
    if isinstance(node, TemplateScalar):
        yield from node.template.paths
    elif isinstance(node, TemplateObject):
        for condition in node.conditions:
            yield from condition.field.paths
        for _, item in node.items:
            yield from _paths(item)
    else:
        for item in node.items:
            yield from _paths(item)


def _tree(paths: Iterable[str]) -> FieldTree:
    members: dict[str, list[str]] = {}
    for path in sorted(paths):
        name, _, rest = path.partition(".")
        members.setdefault(name, []).append(rest)
    return {name: {} if "" in rests else _tree(rests) for name, rests in members.items()}
