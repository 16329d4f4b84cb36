"""Building a new model's schema from the devices' tables, within a request's privacy protection."""

import shlex
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from roost.client.errors import RoostError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import SITE_PROGRAM
from roost.client.mqtt.connection import list_retained
from roost.client.privacy_protection import PrivacyProtection
from roost.client.requests.built_in_guests import needs_secure_sum
from roost.client.requests.draft import QueryContext
from roost.client.requests.privacy_notices import setup_notice
from roost.client.state.queries import online_proplets
from roost.client.tabular.device_queries import (
    TableQuery,
    TableQueryReplies,
    find_incompatible_devices,
    query_devices,
    sum_column_statistics,
)
from roost.client.tabular.left_out import report_left_out
from roost.client.tabular.summed_summaries import find_uncommon_inputs, sum_table_summaries
from roost.client.tabular.table_disagreements import describe_disagreements, describe_mixed_input
from roost.client.tabular.table_summaries import query_summaries
from roost.client.tabular.withheld_values import (
    drop_rare_categories,
    drop_unscaled_inputs,
    find_unreported_columns,
    reserve_unit_scale,
    warn_of_skipped_rows,
)
from roost.protocol.round.model_types.registry import DEFAULT_ARCHITECTURE, find_model_type
from roost.protocol.task.presence import Presence
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES, MIN_SUM_DEVICES
from roost.protocol.task.topics import PRESENCE
from roost.tables import Schema, TableError, add_label_classes, describe_schema_mismatch
from roost.tables.schemas.column_statistics import (
    apply_summed_statistics,
    find_empty_columns,
    find_zero_one_columns,
    numeric_columns,
    schema_for_devices,
)
from roost.tables.schemas.merge import build_schema, reconcile_summaries
from roost.tables.schemas.reconciliation import restate_summary
from roost.tables.schemas.schema import MIN_CATEGORY_ROWS, SchemaSource
from roost.wire.name_lists import quote_names

_Tables = Mapping[str, Mapping[str, Any]]
_NO_STATISTICS: Final = {"count": 0, "sum": 0.0, "squares": 0.0, "spread": 0.0}


def init_from_sample_command(model: str, architecture: str = DEFAULT_ARCHITECTURE) -> str:
    """Return the command that builds a model without asking any device."""
    command = f"roost model init --table SAMPLE.csv --label COLUMN --model {shlex.quote(model)}"
    return command if architecture == DEFAULT_ARCHITECTURE else f"{command} --arch {architecture}"


@dataclass(frozen=True)
class SchemaBuilder:
    """A builder that queries devices about their tables to derive a new model's schema.

    Attributes:
        survey: How devices are asked.
        model: The name of the new model.
        mount: The name of the data.
        protection: What the request asks for.
        architecture: The kind of model, for the commands that notes suggest.
    """

    survey: QueryContext
    model: str
    mount: str
    protection: PrivacyProtection
    architecture: str = DEFAULT_ARCHITECTURE

    def build(self, participants: Sequence[str], test_on: str | None) -> tuple[Schema, list[str]]:
        """Return the common schema of the participants' tables, and the devices that fit it.

        The model gets the classes of the test device, which could not evaluate it otherwise. It
        gets none of its statistics, which would make the evaluation optimistic.

        Raises:
            RoostError: If too few devices have a usable table.
        """
        if not self.protection.is_private:
            return self._merge(self._ask(TableQuery.DESCRIBE, participants), participants, test_on)
        if (sum_of := self.protection.sum_of) is not None:
            self._require_devices(participants, sum_of)
            if self._is_fitted and self._answers_only_in_sums(participants):
                return self._build_from_sum(participants, test_on), [*participants]
        elif not self._can_sum(participants):
            return self._build_rounded(participants, test_on)
        self._announce(has_secure_sum=True)
        replies = self._ask(TableQuery.COLUMNS, participants)
        if sum_of is None and replies.answers and not self._can_sum([*replies.answers]):
            return self._build_rounded(participants, test_on)
        schema, fitting = self._merge(replies, participants, test_on, has_statistics=False)
        if sum_of is None and not self._can_sum(fitting):
            return self._build_rounded(fitting, test_on)
        self._require_devices(fitting, sum_of or MIN_SUM_DEVICES)
        tables = {name: restate_summary(schema, replies.answers[name]) for name in fitting}
        return self._scale(schema, tables), fitting

    def _answers_only_in_sums(self, devices: Sequence[str]) -> bool:
        cards = list_retained(self.survey.wire, PRESENCE, Presence)
        return any(needs_secure_sum(c, self.mount) for c in cards if c.proplet_id in devices)

    @property
    def _is_fitted(self) -> bool:
        return find_model_type(self.architecture).is_fitted

    def _find_outdated(self, devices: Collection[str]) -> set[str]:
        """Return the devices that may run a guest that cannot reconcile its table with a model."""
        return {
            card.proplet_id
            for card in list_retained(self.survey.wire, PRESENCE, Presence)
            if card.proplet_id in devices
            # A Swift app has its own guest, and a child site's owners have their own terms.
            if card.labels.get("kind") == "phone" or SITE_PROGRAM in card.programs
        }

    def _build_from_sum(self, devices: Sequence[str], test_on: str | None) -> Schema:
        """Build a schema from summaries that name no device, so none can be left out."""
        self.survey.tell(
            "to build the model, secure sums reveal the devices' columns, the categories that at "
            f"least {MIN_CATEGORY_ROWS} of a device's rows have, and each column's count, mean and "
            "standard deviation. The model uses the columns that all devices have and allow"
        )
        try:
            summaries = sum_table_summaries(
                self.survey.wire, self.mount, devices, self.survey.timeout_s
            )
            uncommon = find_uncommon_inputs(summaries)
            summaries = [
                {**table, "inputs": [c for c in table["inputs"] if c["name"] not in uncommon]}
                for table in summaries
            ]
            # The names are arbitrary: only the number of tables with each column matters.
            tables = dict(zip(devices, map(_with_zero_statistics, summaries), strict=False))
            reconciled = reconcile_summaries(tables, tables if self._find_outdated(devices) else ())
        except (RoostError, TableError) as problem:
            raise RoostError(f"{problem}. To do without it, {self._use_sample}") from problem
        if left_out := reconciled.left_out:
            raise RoostError(
                f"the tables in {self.mount!r} disagree: a device {min(left_out.values())}"
            )
        if uncommon:
            NoticeReporter.of(self.survey.tell).warn(
                "the model does not use these columns, because a device lacks them, its import "
                f"excluded them, or its owner does not allow them: {quote_names(sorted(uncommon))}"
            )
        for notice in describe_disagreements(reconciled, self.mount, names_devices=False):
            NoticeReporter.of(self.survey.tell).report(notice)
        schema = self._without_rare(build_schema(reconciled), [*reconciled.tables.values()])
        if test_on not in devices and test_on in online_proplets(self.survey.wire):
            schema = self._with_test_classes(schema, str(test_on))
        return self._scale(replace(schema, source=SchemaSource.SECURE_SUM), reconciled.tables)

    def _build_rounded(
        self, participants: Sequence[str], test_on: str | None
    ) -> tuple[Schema, list[str]]:
        """Build a schema from rounded statistics, for DP with too few devices for a secure sum."""
        self._announce(has_secure_sum=False)
        return self._merge(
            self._ask(TableQuery.ROUNDED_COLUMNS, participants), participants, test_on
        )

    def _announce(self, *, has_secure_sum: bool) -> None:
        notice = setup_notice(self.protection, has_secure_sum=has_secure_sum)
        command = init_from_sample_command(self.model, self.architecture)
        self.survey.tell(f"{notice}. To send none of it: `{command}`")

    def _can_sum(self, devices: Sequence[str]) -> bool:
        cards = list_retained(self.survey.wire, PRESENCE, Presence)
        able = {card.proplet_id for card in cards if card.supports_secure_sums}
        return MIN_SUM_DEVICES <= len(devices) <= MAX_SUM_DEVICES and able.issuperset(devices)

    def _require_devices(self, devices: Sequence[str], sum_of: int) -> None:
        if len(devices) < sum_of:
            raise RoostError(
                f"a secure sum needs at least {sum_of} devices with a table in {self.mount!r}, but "
                f"only {len(devices)} can take part ({', '.join(devices)}). Add devices, or "
                f"{self._use_sample}"
            )

    @property
    def _use_sample(self) -> str:
        return (
            "build the model from a public sample with "
            f"`{init_from_sample_command(self.model, self.architecture)}` (and the "
            "options that the devices imported with, such as --leave-out), then try again"
        )

    def _ask(self, query: TableQuery, devices: Sequence[str]) -> TableQueryReplies:
        wire, timeout_s = self.survey.wire, self.survey.timeout_s
        if query is TableQuery.DESCRIBE:
            return query_summaries(wire, self.mount, devices, timeout_s)
        replies = query_devices(wire, query, self.mount, devices, timeout_s)
        if query is TableQuery.COLUMNS:
            replies.answers = {
                name: _with_zero_statistics(table) for name, table in replies.answers.items()
            }
        return replies

    def _merge(
        self,
        replies: TableQueryReplies,
        participants: Sequence[str],
        test_on: str | None,
        *,
        has_statistics: bool = True,
    ) -> tuple[Schema, list[str]]:
        tables, tell = replies.answers, self.survey.tell
        if not tables:
            reasons = "; ".join(f"{name}: {why}" for name, why in replies.problems.items())
            remedy = f". Instead, {self._use_sample}" if replies.refused else ""
            raise RoostError(f"no device reported the columns of {self.mount!r}: {reasons}{remedy}")
        try:
            reconciled = reconcile_summaries(
                {name: tables[name] for name in sorted(tables)}, self._find_outdated(tables)
            )
        except TableError as problem:
            raise RoostError(str(problem)) from problem
        self._report_left_out(replies, reconciled.left_out)
        fitting = [name for name in participants if name in reconciled.tables]
        for notice in describe_disagreements(reconciled, self.mount):
            NoticeReporter.of(tell).report(notice)
        summaries = [*reconciled.tables.values()]
        schema = self._without_rare(build_schema(reconciled), summaries)
        if has_statistics:
            schema = self._without_unscaled(schema, find_unreported_columns(summaries))
        if test_on not in participants and test_on in online_proplets(self.survey.wire):
            schema = self._with_test_classes(schema, str(test_on))
        if not self.protection.is_private:
            schema = reserve_unit_scale(schema, summaries)
            withholding = [name for name in fitting if tables[name]["output"].get("withheld")]
            return schema, self._with_known_classes(schema, fitting, withholding)
        source = SchemaSource.ROUNDED if self.protection.has_noise else SchemaSource.SECURE_SUM
        schema = replace(schema, source=source)
        return schema, self._with_known_classes(schema, fitting, fitting)

    def _report_left_out(self, replies: TableQueryReplies, left_out: Mapping[str, str]) -> None:
        reasons = replies.problems | {name: f"it {why}" for name, why in left_out.items()}
        report_left_out(self.survey, self.mount, reasons, answered=replies.answers)
        if replies.refused:
            self.survey.tell(f"to include devices whose owners forbid this, {self._use_sample}")

    def _without_rare(self, schema: Schema, tables: Sequence[Mapping[str, Any]]) -> Schema:
        # Without privacy options, a survey adds the second class once it is common.
        least = 2 if self.protection.is_private else 1
        tell, remedy = self.survey.tell, self._use_sample
        return drop_rare_categories(schema, tables, tell, remedy, min_classes=least)

    def _without_unscaled(self, schema: Schema, names: Collection[str]) -> Schema:
        if self._is_fitted:  # Trees take raw values.
            return schema
        return drop_unscaled_inputs(schema, names, self.survey.tell, self._use_sample)

    def _with_test_classes(self, schema: Schema, device: str) -> Schema:
        query = TableQuery.COLUMNS if self.protection.is_private else TableQuery.DESCRIBE
        replies = self._ask(query, [device])
        if (table := replies.answers.get(device)) is None:
            NoticeReporter.of(self.survey.tell).report_devices(
                f"{device} did not report its classes: {replies.problems[device]}", [device]
            )
            return schema
        schema = add_label_classes(schema, table)
        if why := describe_schema_mismatch(schema, table):
            NoticeReporter.of(self.survey.tell).report_devices(
                f"{device} cannot evaluate the model: it {why}", [device]
            )
        return schema

    def _with_known_classes(
        self, schema: Schema, devices: list[str], unsure: list[str]
    ) -> list[str]:
        """Exclude the `unsure` devices that would skip too many rows for lack of their classes."""
        if not (schema.output.classes and unsure):
            return devices
        reasons = find_incompatible_devices(
            self.survey.wire,
            TableQuery.PRIVATE_CHECK if self.protection.is_private else TableQuery.CHECK,
            self.mount,
            unsure,
            self.survey.timeout_s,
            schema_for_devices(schema),
            on_skipped_rows=partial(warn_of_skipped_rows, self.survey.tell, schema.output.name),
        )
        if len(reasons) == len(devices):
            listed = "; ".join(f"{name}: {why}" for name, why in reasons.items())
            raise RoostError(
                f"no device fits a model of the common classes: {listed}. "
                f"Instead, {self._use_sample}"
            )
        report_left_out(self.survey, self.mount, reasons, answered=devices)
        return [name for name in devices if name not in reasons]

    def _scale(self, schema: Schema, tables: _Tables) -> Schema:
        """Fill in the schema's column means and scales from a secure sum of device statistics."""
        names, sum_of = numeric_columns(schema), self.protection.sum_of or MIN_SUM_DEVICES
        if not names:
            return schema
        rounded = names
        if not self.protection.has_noise:
            # The total of a column that is empty on most devices would be the others' own.
            rounded = [name for name in names if _count_devices_with_values(name, tables) < sum_of]
            if rounded:
                self.survey.tell(
                    f"fewer than {sum_of} devices have values in {', '.join(rounded)}, so they "
                    "round those statistics before the secure sum"
                )
        wire, request = self.survey.wire, schema_for_devices(schema, rounded)
        try:
            total = sum_column_statistics(
                wire, self.mount, [*tables], self.survey.timeout_s, request, sum_of
            )
            schema = apply_summed_statistics(schema, total)
        except (RoostError, TableError) as problem:
            raise RoostError(f"{problem}. To do without it, {self._use_sample}") from problem
        empty = find_empty_columns(schema, total)
        return self._without_unscaled(self._merge_flags(schema, tables, total, rounded), empty)

    def _merge_flags(
        self, schema: Schema, tables: _Tables, total: str, rounded: Collection[str]
    ) -> Schema:
        """Make an input yes/no if some devices have that type and the sum has only 0 and 1.

        Reconciliation leaves such an input numeric, because private summaries have no statistics.
        """
        flags = {c["name"] for t in tables.values() for c in t["inputs"] if c["kind"] == "yes/no"}
        mixed = {c.name for c in schema.inputs if c.kind == "number" and c.name in flags}
        if not mixed:
            return schema
        confirmed = (mixed & find_zero_one_columns(schema, total)) - {*rounded}
        for name in sorted(mixed - confirmed):
            warning = describe_mixed_input(name, is_rounded=name in rounded)
            NoticeReporter.of(self.survey.tell).warn(warning)
        inputs = (replace(c, kind="yes/no") if c.name in confirmed else c for c in schema.inputs)
        return replace(schema, inputs=tuple(inputs))


def _count_devices_with_values(name: str, tables: _Tables) -> int:
    return sum(name not in table.get("empty", ()) for table in tables.values())


def _with_zero_statistics(table: Mapping[str, Any]) -> Mapping[str, Any]:
    """Add zero statistics to a summary that has none; a malformed one is rejected later."""
    try:
        inputs = [c if c["kind"] == "words" else _NO_STATISTICS | c for c in table["inputs"]]
        return {**table, "inputs": inputs, "output": _NO_STATISTICS | table["output"]}
    except (KeyError, TypeError):
        return table
