"""The option `--model NAME[@VERSION]` and the argument that stands for it."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from typing import Any, Final, Self

import click
from roost.checkpoints.archive_names import is_archive_model
from roost.cli.options import Command
from roost.client.errors import NotFound, UsageError
from roost.client.model_references import is_version, split_model_reference
from roost.client.tabular.dictionaries import is_dictionary_model
from roost.client.version_selection import production_alias_name
from roost.protocol.round.messages import DEFAULT_MODEL_NAME, ModelIndex
from roost.protocol.round.promotion import PRODUCTION

METAVAR: Final = "NAME[@VERSION]"
VERSIONS: Final = "VERSION is a number, latest, best or production."


@dataclass(frozen=True)
class ModelSelection:
    """The model and the version that a command line selects.

    Attributes:
        name: The model's name, or None if it was omitted.
        version: A number, a topic, `latest`, `best` or `production`; None if it was omitted.
    """

    name: str | None = None
    version: str | None = None

    @classmethod
    def parse(cls, reference: str | None, argument: str | None = None) -> Self:
        """Combine `NAME[@VERSION]` or a topic with an argument, which may also be a bare version.

        Raises:
            UsageError: If either is empty, both select a model, or both select a version.
        """
        if "" in (reference, argument):  # As from an unset shell variable.
            raise UsageError("the model's name or version is empty; specify NAME or NAME@VERSION")
        name, version = (None, None) if reference is None else split_model_reference(reference)
        if name is not None and "/" in name:
            name, version = None, name
        if argument is None or (argument, version) == ("latest", PRODUCTION):
            return cls(name, version)
        if aliased := production_alias_name(argument):  # Like a topic, it overrides the option.
            return cls(aliased, PRODUCTION)
        if is_version(argument) and (version is None or "/" in argument):
            return cls(name, argument)
        if reference is not None:
            raise UsageError(f"both {reference!r} and {argument!r} select the model; give only one")
        return cls(*split_model_reference(argument))

    @classmethod
    def parse_name(cls, reference: str | None, argument: str | None) -> Self:
        """Like `parse`, for a command whose argument is never a bare version."""
        if reference is not None and argument is not None:
            raise UsageError(f"both {reference!r} and {argument!r} select the model; give only one")
        return cls.parse(argument if reference is None else reference)

    @property
    def which(self) -> str:
        """The version, or `latest` if it was omitted."""
        return self.version or "latest"

    def name_to_read(self, index: ModelIndex | None, note: Callable[[str], None]) -> str:
        """Return the model's name. It defaults to `global_model`, or else to the only model.

        Raises:
            NotFound: If the name was omitted, and there are several models to choose from.
            UsageError: If the version is also the only model's name.
        """
        if len(choices := self._list_choices(index)) == 1:
            if (word := self.version) == choices[0]:
                raise UsageError(
                    f"{word!r} is both a model and a version; write {word}@latest for the model, "
                    f"or {word}@{word} for that version of it"
                )
            note(f"using {choices[0]}, the only model")
            return choices[0]
        return self.name_to_write(index)

    def name_to_write(self, index: ModelIndex | None) -> str:
        """Return the model's name. It defaults only to `global_model`, and is never guessed.

        Raises:
            NotFound: If the name was omitted, and only other models exist.
        """
        if choices := self._list_choices(index):
            raise NotFound(
                f"specify the model with --model NAME; available models: {', '.join(choices)}"
            )
        return self.name or DEFAULT_MODEL_NAME

    def require_version(self, allowed: str | None, reason: str) -> None:
        """Raise `UsageError` with a reason if a version other than `allowed` is selected."""
        if self.version not in (None, allowed):
            raise UsageError(f"cannot use the version {self.version!r}: {reason}")

    def _list_choices(self, index: ModelIndex | None) -> list[str]:
        """Return the models to choose from; none if the selection or the default decides."""
        if self.name or "/" in self.which or index is None or DEFAULT_MODEL_NAME in index.models:
            return []
        return sorted(
            name
            for name in index.models
            if not is_archive_model(name) and not is_dictionary_model(name)
        )


def model_option(help_text: str, **attributes: Any) -> Callable[[Command], Command]:
    """Create `--model NAME[@VERSION]`, whose text the command receives as `model`."""
    return click.option("--model", metavar=METAVAR, help=help_text, **attributes)


def _combine_with_argument(
    parse: Callable[[str | None, str | None], ModelSelection],
) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    def decorate(command: Callable[..., Any]) -> Callable[..., Any]:
        @click.argument("model_argument", required=False, metavar=f"[{METAVAR}]")
        @model_option("Model to use, instead of the argument.")
        @wraps(command)
        def with_selection(model: str | None, model_argument: str | None, **options: Any) -> Any:
            return command(model=parse(model, model_argument), **options)

        return with_selection

    return decorate


model_argument: Final = _combine_with_argument(ModelSelection.parse)
"""Adds `--model` and an argument, `NAME[@VERSION]` or a version, as `model: ModelSelection`."""
model_name_argument: Final = _combine_with_argument(ModelSelection.parse_name)
"""Like `model_argument`, but an argument such as `best` is a model's name."""
