"""`roost data import --dictionary`: confirming a mapping and a policy in one step."""

import math
import sys
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any, Final, Self

import click
from roost.cli.commands.datasets.policy_options import (
    partner_option,
    read_terms,
    requester_option,
    split_names,
    warn_of_gaps,
)
from roost.cli.commands.datasets.stats_allow import (
    NO_PARTNERS_WARNING,
    StatisticsTerms,
    describe_terms,
    find_statistics_entries,
    plan_grant,
    proposed_terms,
    write_grant,
)
from roost.cli.device.policy_descriptions import describe_lost_access
from roost.cli.options import CommandContext, combine_options, parse_key_values
from roost.cli.tabular.parsing_options import convert_table_errors
from roost.client.errors import UsageError
from roost.proplet.file_names import RULES_FILE_NAME
from roost.site.device import local_proplets
from roost.site.device.local_proplets import LocalProplet
from roost.tables import ReadOptions, StoredTable
from roost.tables.dictionary.importer import conformance_tag, import_with_dictionary
from roost.tables.dictionary.mapping import MappingAnswers
from roost.tables.dictionary.reading import read_dictionary
from roost.tables.dictionary.report import ConformanceReport, NonconformingTableError
from roost.tables.dictionary.visits import visit_columns
from roost.tables.mapped_table import has_mapped_columns, stored_dictionary
from roost.tables.mappings.stored_mapping import TableMapping, load_mapping
from roost.tables.parsing.categories import normalize_nfc
from roost.tables.public_columns import DataDictionary

SECTIONS: Final = {
    "Data dictionary": "--dictionary --rename --recode --unit --factor --form --partner "
    "--requester --yes"
}
_INFERENCE_OPTIONS: Final = (
    "words", "exact_words", "not_missing", "others_missing", "drop_marks", "limits",
)  # fmt: skip

options = combine_options(
    click.option(
        "--dictionary",
        metavar="NAME",
        help="Study's data dictionary that the table must conform to: NAME, NAME@VERSION or a "
        "file. Its policy protects the table, and NAME is the default for --dataset.",
    ),
    click.option(
        "--rename",
        multiple=True,
        metavar="OLD=NEW",
        help="Use the file's column OLD as the dictionary's column NEW. Can be repeated.",
    ),
    click.option(
        "--recode",
        multiple=True,
        metavar="COLUMN:OLD=NEW",
        help="Read the value OLD as NEW, or as missing if NEW is empty. Can be repeated.",
    ),
    click.option(
        "--unit",
        multiple=True,
        metavar="COLUMN=UNIT",
        help="Unit of a column in the file, whatever its heading states. Can be repeated.",
    ),
    click.option(
        "--factor",
        multiple=True,
        metavar="COLUMN=NUMBER",
        help="Multiplier that converts to the dictionary's unit, such as 1/88.4. Can be repeated.",
    ),
    click.option(
        "--form",
        multiple=True,
        metavar="FORM=once|repeated",
        help="Whether a REDCap form applies to all of a person's rows. Can be repeated.",
    ),
    partner_option,
    requester_option,
    click.option("--yes", is_flag=True, help="Accept the proposed mapping and policy."),
)


def reject_inference_options(reading: ReadOptions) -> None:
    """Reject the options that a dictionary replaces."""
    if reading.reset_types:
        raise UsageError("--reset-type does not apply, because the dictionary declares the types")
    for name in _INFERENCE_OPTIONS:
        if getattr(reading, name):
            option = name.replace("_", "-")
            raise UsageError(f"--{option} does not apply with --dictionary; use --recode")


def find_device(call: CommandContext, folder: Path) -> tuple[LocalProplet | None, Path]:
    """Return the proplet that has a dataset, if it is known, and the file with its terms."""
    nearby = local_proplets.find_local_proplets(call.state, folder.parent)
    device = next((p for p in nearby if p.data.resolve() == folder.parent.resolve()), None)
    return device, device.rules if device else folder.parent / RULES_FILE_NAME


def load_dictionary(
    call: CommandContext, reference: str, device: LocalProplet | None
) -> DataDictionary:
    """Read a dictionary file, or fetch a published one, as the enrolled device if there is one."""
    from roost.client.tabular.dictionaries import REFERENCE, fetch_dictionary  # noqa: PLC0415 - slow to import

    with convert_table_errors(Path(reference)):
        if not REFERENCE.fullmatch(reference):
            return read_dictionary(Path(reference), call.out.note)
        with call.connect_to_read(device, is_quiet=True) as connection:
            return fetch_dictionary(connection, reference, call.timeout_s)


@dataclass(frozen=True)
class DictionaryImport:
    """The values of `options`. An empty `dictionary` is the one in the dataset's mapping."""

    dictionary: str
    rename: tuple[str, ...]
    recode: tuple[str, ...]
    unit: tuple[str, ...]
    factor: tuple[str, ...]
    partners: tuple[str, ...]
    requesters: tuple[str, ...]
    yes: bool
    form: tuple[str, ...] = ()

    @classmethod
    def pop(cls, arguments: dict[str, Any], *, is_append: bool = False) -> Self | None:
        """Remove these options from a command's arguments; return None without `--dictionary`.

        Raises:
            UsageError: If an option would have no effect.
        """
        given = {option.name: arguments.pop(option.name) for option in fields(cls)}
        if is_append and (given["partners"] or given["requesters"]):
            raise UsageError(
                "--append does not set partners or requesters; use `roost stats allow`"
            )
        if is_append and any(given.values()):
            given["dictionary"] = given["dictionary"] or ""
        if given["dictionary"] is not None:
            return cls(**given)
        if name := next((name for name in given if given[name]), None):
            raise UsageError(f"--{name.replace('ers', 'er')} needs --dictionary NAME")
        return None

    @classmethod
    def from_mapping(cls, folder: Path, path: Path, reading: ReadOptions) -> Self | None:
        """Return the import under a dataset's dictionary, if the file has most mapped columns.

        Raises:
            UsageError: If that dictionary is neither stored nor published.
        """
        mapping = load_mapping(folder)
        if not (
            mapping.reference and path.is_file() and has_mapped_columns(path, mapping, reading)
        ):
            return None
        if mapping.reference == "file" and not mapping.dictionary:
            raise UsageError(
                f"{folder.name!r} was imported with a dictionary; specify its file with "
                "--dictionary"
            )
        return cls("", (), (), (), (), (), (), yes=False)

    @property
    def dataset(self) -> str:
        """The default name of the dataset."""
        return Path(self.dictionary).stem.partition("@")[0]

    def run(
        self, call: CommandContext, path: Path, folder: Path, reading: ReadOptions, **extra: Any
    ) -> StoredTable:
        """Import a table once the owner has confirmed its mapping and its policy.

        Raises:
            UsageError: If the table does not conform, or the owner does not confirm.
        """
        reject_inference_options(reading)
        device, rules_file = find_device(call, folder)
        mapping = TableMapping() if self.dictionary else load_mapping(folder)
        study = stored_dictionary(mapping) or load_dictionary(
            call, self.dictionary or mapping.reference, device
        )
        try:
            table = import_with_dictionary(
                path, folder, study, self.answers(study), reading,
                confirm=lambda report: self._confirm(call, study, report, rules_file, folder.name),
                **extra,
            )  # fmt: skip
        except NonconformingTableError as error:
            report = error.report
            hint = (
                f"\nThe dataset uses the dictionary {mapping.reference}. Name it with --dictionary "
                "to answer, or import an unrelated table with another --dataset"
            )
            raise UsageError(
                f"{error}{'' if self.dictionary else hint}",
                questions=report.questions,
                proposals=report.proposals,
                mismatches=[mismatch._asdict() for mismatch in report.mismatches],
            ) from error
        call.out.note(f"the table conforms to {conformance_tag(study)}")
        warn_of_gaps(call, None, rules_file, folder.name)
        return table

    def _confirm(
        self,
        call: CommandContext,
        study: DataDictionary,
        report: ConformanceReport,
        rules_file: Path,
        mount: str,
    ) -> None:
        """Ask for consent, then write the policy. The table is installed afterwards (DICT-020)."""
        earlier = find_statistics_entries(rules_file, mount)
        terms = StatisticsTerms() if earlier else proposed_terms(study)
        requesters = split_names("--requester", self.requesters) or terms.requesters
        terms = replace(terms, partners=self.partners, requesters=requesters)
        grant = plan_grant(call, rules_file, mount, terms)
        is_new = not earlier or replace(grant, images=earlier[0].images) != earlier[0]
        if report.proposals:
            call.out.note(str(report))
        title = "Proposed policy" if is_new else "Unchanged policy"
        call.out.note("\n  ".join([f"{title} for {mount!r}:", *describe_terms(grant)]))
        if not grant.partners and grant.budget is None:
            call.out.note(NO_PARTNERS_WARNING)
        if warning := local_proplets.unused_rules_file_warning(call.state, rules_file):
            call.out.note(warning)
        if (is_new or report.proposals) and not (self.yes or ask_to_accept(call)):
            raise UsageError(
                "nothing was imported. To accept these proposals, repeat the command with "
                f"--dictionary {study.reference or self.dictionary or 'FILE'} --yes",
                proposals=report.proposals,
            )
        if is_new:
            before = read_terms(call, None, rules_file, mount)
            write_grant(rules_file, grant)
            if lost := describe_lost_access(before, read_terms(call, None, rules_file, mount)):
                call.out.note(lost)

    def answers(self, study: DataDictionary) -> MappingAnswers:
        """Parse the answers about the dictionary's columns, codes and units."""
        renames, units, factors = (
            parse_key_values(f"--{option}", tuple(map(normalize_nfc, getattr(self, option))))
            for option in ("rename", "unit", "factor")
        )
        sources = {new: old for old, new in renames.items()}
        if len(sources) < len(renames):
            raise UsageError("--rename gives two columns the same name")
        recodes: dict[str, dict[str, str]] = {}
        for text in self.recode:
            column, old, new = _parse_recode(normalize_nfc(text), study)
            if recodes.setdefault(column, {}).setdefault(old, new) != new:
                raise UsageError(f"--recode gives {old!r} in {column} two meanings")
        numbers = {column: _parse_factor(text) for column, text in factors.items()}
        return MappingAnswers(
            sources, recodes, units, numbers, parse_key_values("--form", self.form)
        )


def ask_to_accept(call: CommandContext) -> bool:
    """Ask the owner to accept the printed proposals; return False without a terminal."""
    return not call.out.as_json and sys.stdin.isatty() and click.confirm("Accept?", err=True)


def _parse_recode(text: str, study: DataDictionary) -> tuple[str, str, str]:
    """Split COLUMN:OLD=NEW. The column's name and its categories may contain both separators."""
    columns = {column.name: column for column in study.columns} | visit_columns(study)
    matching = [column for column in columns.values() if text.startswith(f"{column.name}:")]
    if not matching or "=" not in text:
        raise UsageError(f"--recode must be COLUMN:OLD=NEW for a dictionary column, got {text!r}")
    column = max(matching, key=lambda column: len(column.name))
    rule = text.removeprefix(f"{column.name}:")
    levels = ("no", "yes") if column.kind == "yes/no" else column.levels
    for new in sorted(("", *levels), key=len, reverse=True) if levels else [rule.split("=")[-1]]:
        if rule.endswith(f"={new}"):
            return column.name, rule.removesuffix(f"={new}").strip(), new
    raise UsageError(f"--recode {text!r}: the new value must be empty or {' or '.join(levels)}")


def _parse_factor(text: str) -> float:
    numerator, _, denominator = text.partition("/")
    try:
        factor = float(numerator) / float(denominator or 1)
    except (ValueError, ZeroDivisionError):
        factor = math.nan
    if not 0 < factor < math.inf:
        raise UsageError(f"--factor needs a positive number, such as 0.5 or 1/88.4, got {text!r}")
    return factor
