"""Support for a dictionary, list or tuple that holds modules together with arrays."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager

from roost.train.diagnostics.unchanged_parameters import UnchangedDiagnosis
from roost.train.errors import InvalidModelError
from roost.train.frameworks.model import Model, StreamingModel
from roost.train.weights.tensors import Tensor, Views


class MixedModel(StreamingModel):
    """The ``Model`` adapter for several models, whose tensor names get a prefix each.

    Args:
        parts: The adapters by prefix, such as ``"net."``. The arrays' adapter has an empty prefix.
    """

    def __init__(self, parts: Mapping[str, Model]) -> None:
        self._parts = parts

    def views(self) -> dict[str, Tensor]:
        """Return the tensors of all parts."""
        views: dict[str, Tensor] = {}
        for prefix, part in self._parts.items():
            for name, view in part.views().items():
                if views.setdefault(prefix + name, view) is not view:
                    raise InvalidModelError(
                        f"two arrays of the model have the name {prefix + name!r}: rename one"
                    )
        return views

    def assign(self, tensors: Views) -> None:
        """Load each tensor into its part."""
        for prefix, names in self._group(tensors).items():
            self._parts[prefix].assign({name: tensors[prefix + name] for name in names})

    @contextmanager
    def evaluation_context(self) -> Iterator[None]:
        """Undo the side effects of an evaluation on every part."""
        with ExitStack() as stack:
            for part in self._parts.values():
                stack.enter_context(part.evaluation_context())
            yield

    def frozen(self) -> set[str]:
        """Return the names of the modules' frozen parameters."""
        return {prefix + name for prefix, part in self._parts.items() for name in part.frozen()}

    def non_trainable(self) -> set[str]:
        """Return the names of all parts' non-trainable tensors."""
        return {p + name for p, part in self._parts.items() for name in part.non_trainable()}

    def tied(self) -> list[tuple[str, ...]]:
        """Return the names of the tensors that are tied within a module."""
        return [
            tuple(prefix + name for name in names)
            for prefix, part in self._parts.items()
            for names in part.tied()
        ]

    def fingerprint(self, ignored: Callable[[str], bool], known: str = "") -> str:  # noqa: ARG002 - it has one format
        """Return the joined fingerprints of the modules' frozen parameters."""

        def of_part(prefix: str) -> str:
            return self._parts[prefix].fingerprint(lambda name: ignored(prefix + name))

        return "".join(map(of_part, sorted(self._parts)))

    def diagnose_unchanged(self, idle: list[str], *, is_whole: bool) -> UnchangedDiagnosis:
        """Return the diagnosis of the first part that has one."""
        for prefix, own in self._group(idle).items():
            names, cause = self._parts[prefix].diagnose_unchanged(own, is_whole=is_whole)
            if names:
                return [prefix + name for name in names], cause
        return [], ""

    def _group(self, names: Iterable[str]) -> dict[str, list[str]]:
        """Return the names without their prefixes, by prefix."""
        owners = {p + name: p for p, part in self._parts.items() for name in part.views()}
        groups: dict[str, list[str]] = {}
        for name in names:
            prefix = owners.get(name, "")
            groups.setdefault(prefix, []).append(name.removeprefix(prefix))
        return groups
