"""The fields of a launch message that a binding's rule reads."""

from collections.abc import Iterable, Iterator

from roost.manager.core.bindings.model import LaunchRule, Node, TemplateObject, TemplateScalar
from roost.manager.core.bindings.string_templates import EACH
from roost.wire.spelling import FieldTree


def fields_read_by(rule: LaunchRule) -> FieldTree:
    """Return the fields that a rule reads. An object that it passes on whole may hold anything."""
    paths = {*rule.key.paths, *_paths(rule.task), *(name for name, _ in rule.defaults)}
    paths.update(name for rejection in rule.rejections for name, _ in rejection.when)
    return _tree(paths if rule.for_each is None else paths - {EACH} | {rule.for_each})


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
