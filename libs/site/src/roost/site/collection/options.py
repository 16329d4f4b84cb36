"""Applying the options of `roost data collect` to a dataset that has a declaration or a table."""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from roost.site.collection.declaration import CollectionDeclaration, CollectionFiles
from roost.tables import AppendSettings, TableError
from roost.tables.appending.appender import inspect_table
from roost.tables.appending.versions import has_data
from roost.tables.collecting.column_changes import ColumnChanges
from roost.tables.collecting.declaration_file import (
    check_table,
    explain_fixed_columns,
    load_declaration,
    save_declaration,
)
from roost.tables.collecting.input_choice import is_left_out
from roost.tables.collecting.input_names import Field, names_field, resolve_input, shorten_topic
from roost.tables.collecting.label_fields import has_name
from roost.tables.collecting.proposal_request import ProposalRequest, apply_options
from roost.tables.collecting.sample_declaration import (
    FutureLabel,
    MessageLabel,
    SampleDeclaration,
    TopicLabel,
)
from roost.tables.mappings.stored_mapping import mapping_file
from roost.wire.name_lists import quote_names
from roost.wire.topic_syntax import covers, overlaps


def apply_to_dataset(
    folder: Path,
    options: CollectionDeclaration,
    earlier: CollectionDeclaration | None,
    current: SampleDeclaration | None,
    readable: Collection[str] = (),
    note: Callable[[str], object] = lambda _: None,
) -> CollectionDeclaration:
    """Write the options to the dataset's declaration, so that none is ignored (TABLE-050).

    Args:
        folder: The dataset's folder.
        options: The new options.
        earlier: Those of the previous call, if any.
        current: The declaration in effect, which is restored if a table's file has lost it.
        readable: The local filters that services may read.
        note: The receiver of a notice for the owner.

    Returns:
        The options, with the label of a table that takes whole messages.

    Raises:
        TableError: If an option contradicts the declaration or the table. Nothing is changed.
    """
    stored = load_declaration(folder)
    declaration = stored or (current if has_data(folder) else None)
    if declaration is None:
        if has_data(folder):
            return options.model_copy(update={"label": _check_whole_rows(folder, options)})
        if not (options.label or options.forecast or options.anomalies):
            raise TableError(
                "it has no table yet; specify the key or topic to predict with --label, or use "
                "--forecast or --anomalies"
            )
        return options
    before, old = declaration, earlier.topic if earlier else ""
    declaration = moved = _move_topics(before, old, options.topic)
    if reason := _find_publish_conflict(declaration, before.topics, readable):
        declaration = replace(declaration, publish="")
    fix = f"edit {mapping_file(folder)}"
    if not any(overlaps(options.topic, topic) for topic in declaration.topics):
        raise TableError(f"its declaration reads nothing on {options.topic}; {fix}")
    # An input that --inputs renames can be the one to forecast.
    renamed = apply_options(declaration, ProposalRequest(options.topic, inputs=options.inputs))
    if option := _find_other_goal(renamed, options):
        raise TableError(
            f"its declaration has the label {declaration.label_column[0]!r}; omit {option}, "
            f"change --dataset, or {fix}"
        )
    _require_unambiguous_drops(renamed, options.leave_out if has_data(folder) else ())
    declaration = apply_options(renamed, replace(options.to_request(), inputs=()))
    check_table(folder, declaration, current)
    if declaration != stored:
        save_declaration(folder, declaration)
    for text in _describe_changes(folder, moved, declaration):
        note(text)
    if reason:
        note(f"no more samples are published on {before.publish}: {reason}; to resume, {fix}")
    return options


def _describe_changes(
    folder: Path, old: SampleDeclaration, new: SampleDeclaration
) -> Iterator[str]:
    """Yield the consequences of renamed and dropped inputs."""
    changes = ColumnChanges.between(old, new).names
    if changes and new.store and has_data(folder):
        dropped = [name for name, new in changes.items() if new is None]
        loss = f", without the values of {quote_names(dropped)}" if dropped else ""
        yield (f"the stored rows stay{loss}; train a new --model, because the inputs have changed")
    if changes and new.publish:
        yield (f"a model that is served on {new.publish} may lack inputs from now on")
    if new.trigger != old.trigger:
        yield (f"{new.trigger} now triggers the samples, so their rate may change")


def _require_unambiguous_drops(declaration: SampleDeclaration, leave_out: Collection[str]) -> None:
    """Raise `TableError` if a name would delete the stored values of several inputs."""
    for option in leave_out:
        found = [n for n, source in declaration.inputs.items() if is_left_out(n, source, [option])]
        if len(found) > 1 and option not in declaration.patterns:
            raise TableError(
                f"--leave-out {option} would delete the stored values of {quote_names(found)}; "
                "list the inputs to keep with --inputs instead"
            )


def continue_options(files: CollectionFiles, changes: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options of a running or stopped collection with `changes`; none without one.

    Raises:
        TableError: If the dataset's declaration is invalid.
    """
    earlier, samples = (
        files.read_declaration() or files.read_stopped(),
        load_declaration(files.folder),
    )
    if earlier is None:
        return {"topic": samples.topics[0], **changes} if samples else {}
    kept = earlier.model_dump(exclude={"session"}, exclude_defaults=True)
    if samples:  # The other options are in the declaration, which may have been edited since.
        kept = {name: kept[name] for name in kept.keys() & {"topic", "interval_s", "max_rows"}}
    elif changes.keys() & {"label", "forecast", "anomalies"}:
        goal = ("label", "predict", "forecast", "horizon", "anomalies")
        kept = {name: value for name, value in kept.items() if name not in goal}
    return kept | dict(changes)


def _find_other_goal(declaration: SampleDeclaration, options: CollectionDeclaration) -> str:
    """Return the option that asks for another label than the declaration has, if any."""
    label = declaration.label
    is_series = label is None or isinstance(label, FutureLabel)
    names = [getattr(label, key, None) for key in ("name", "path", "topic")]
    names += [shorten_topic(label.topic)] if isinstance(label, TopicLabel) else []
    if isinstance(label, TopicLabel) and (
        has_name(label.topic, options.label)
        or names_field(options.label, Field(label.topic, label.path))
    ):
        names.append(options.label)
    target = label.input if isinstance(label, FutureLabel) else ""
    conflicts = {
        "--label": options.label and options.label not in names,
        "--predict": options.predict and is_series,
        "--forecast": resolve_input(options.forecast, declaration.inputs) not in ("", target),
        "--horizon": options.horizon and not target,
        "--anomalies": options.anomalies and label is not None,
    }
    return next((option for option, is_conflict in conflicts.items() if is_conflict), "")


def _find_publish_conflict(
    moved: SampleDeclaration, known: Collection[str], readable: Collection[str]
) -> str:
    """Return the reason why a declaration must stop publishing for its new topics, if any."""
    for topic in (topic for topic in moved.topics if moved.publish and topic not in known):
        if overlaps(topic, moved.publish):
            return f"{topic} includes that topic"
        if not any(covers(allowed, topic) for allowed in readable):
            return f"`roost data local-broker --read` does not cover {topic}"
    return ""


def _move_topics(declaration: SampleDeclaration, old: str, new: str) -> SampleDeclaration:
    """Return a declaration that reads a feed under its new topic or prefix."""
    (first, *others), label = declaration.topics, declaration.label
    # The first command, also after --stop, may name a wider filter than an edited declaration.
    is_resized = isinstance(label, MessageLabel) and (bool(old) or not covers(new, first))
    if not others and new not in (old, first) and (is_resized or not overlaps(first, new)):
        inputs = {
            # A filter can match several machines, which must not share their last values.
            name: replace(source, topic=new, hold_s=0 if {"+", "#"} & {*new} else source.hold_s)
            for name, source in declaration.inputs.items()
        }
        if declaration.trigger == first and not isinstance(label, TopicLabel):
            return replace(declaration, inputs=inputs, trigger=new)

    def move(topic: str) -> str:
        is_below = old.endswith("/#") and new.endswith("/#") and topic.startswith(old[:-1])
        is_moved = is_below and not overlaps(old, new)
        return new[:-1] + topic.removeprefix(old[:-1]) if is_moved else topic

    trigger = declaration.trigger
    return replace(
        declaration,
        inputs={name: replace(s, topic=move(s.topic)) for name, s in declaration.inputs.items()},
        trigger=move(trigger) if isinstance(trigger, str) else trigger,
        zones={move(topic): zone for topic, zone in declaration.zones.items()},
        label=replace(label, topic=move(label.topic)) if isinstance(label, TopicLabel) else label,
    )


def _check_whole_rows(folder: Path, options: CollectionDeclaration) -> str:
    """Return the label of a table without a declaration, unless an option would change it."""
    stored = inspect_table(folder, AppendSettings(max_rows=options.max_rows))
    if options.label not in ("", stored.label):
        raise TableError(f"it has the label {stored.label!r}; omit --label, or change --dataset")
    inputs = {entry["name"] for entry in stored.description.get("inputs", ())}
    predict = stored.description.get("output", {}).get("kind")
    conflicts = {
        "--leave-out": inputs.intersection(options.leave_out),
        "--inputs": options.inputs and inputs != {*options.inputs},
        "--predict": options.predict not in (None, predict),
        "--forecast": options.forecast or options.horizon,
        "--anomalies": options.anomalies,
        "--window": (options.window or 1) > 1,
    }
    if option := next((option for option, is_conflict in conflicts.items() if is_conflict), ""):
        raise TableError(f"{option} would change its table; {explain_fixed_columns(folder)}")
    return stored.label
