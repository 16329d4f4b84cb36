"""`roost data dictionary`: publish, list and show data dictionaries."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
from roost.cli.commands.datasets.dictionary_import import load_dictionary
from roost.cli.commands.datasets.policy_options import split_names
from roost.cli.commands.datasets.stats_allow import proposed_terms, study_term_options
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, with_broker_options
from roost.cli.tabular.parsing_options import convert_table_errors
from roost.tables.dictionary.importer import conformance_tag
from roost.tables.dictionary.reading import read_dictionary
from roost.tables.dictionary.table_schema import format_table_schema
from roost.tables.dictionary.visits import expand_forms
from roost.wire.quantities import format_count


@click.group("dictionary")
def dictionary() -> None:
    """Publish, list and show data dictionaries."""


@dictionary.command(
    "publish",
    cls=SectionedCommand,
    sections={
        "Dictionary": "--name --eligibility --once",
        "Proposed policy": "--analyses --columns --min-subset --min-cell --sum-of --requester",
    },
)
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--name", required=True, metavar="NAME", help="Name of the study.")
@click.option(
    "--eligibility",
    metavar="CONDITION",
    help="Inclusion criteria, such as 'age >= 18 and sex == female'. Other rows are not stored.",
)
@click.option(
    "--once",
    multiple=True,
    metavar="NAMES",
    help="Columns or REDCap forms that are recorded once and apply to all of a person's visits.",
)
@study_term_options
@with_broker_options
def publish(
    call: CommandContext,
    file: Path,
    name: str,
    eligibility: str | None,
    once: tuple[str, ...],
    **terms: Any,
) -> None:
    """Publish a data dictionary and a proposed policy.

    FILE is a Frictionless Table Schema (JSON or YAML) or REDCap's data dictionary (CSV). A changed
    file or policy becomes the next version. Each owner accepts both with
    `roost data import --dictionary`.
    """
    from roost.client.tabular.dictionaries import publish_dictionary  # noqa: PLC0415 - slow to import

    given = {
        key: split_names(f"--{key}", value) if isinstance(value, tuple) else value
        for key, value in terms.items()
        if value
    }
    with convert_table_errors(file):
        study = read_dictionary(file, call.out.note)
        study = replace(
            study,
            policy={**study.policy, **given},
            eligibility=study.eligibility if eligibility is None else eligibility,
            once=expand_forms(study, split_names("--once", once) or ()) or study.once,
        )
        proposed_terms(study)
        with call.connect() as connection:
            study = publish_dictionary(connection, name, study, call.timeout_s)
    call.out.result(
        {"dictionary": study.reference, "tag": conformance_tag(study)},
        f"published {conformance_tag(study)} with {format_count(len(study.columns), 'column')}; "
        f"each owner runs `roost data import FILE --dictionary {study.reference}`"
        + ("" if study.reference.endswith("@0") else ", with --append if it only adds categories"),
    )


@dictionary.command("list")
@with_broker_options
def list_(call: CommandContext) -> None:
    """List the published data dictionaries."""
    from roost.client.tabular.dictionaries import list_dictionaries  # noqa: PLC0415 - slow to import

    with call.connect_to_read() as connection:
        published = list_dictionaries(connection, call.timeout_s)
    rows = (
        {"dictionary": name, "latest": line.latest, "versions": [v.version for v in line.versions]}
        for name, line in published.items()
    )
    empty = "no dictionaries; publish one with `roost data dictionary publish FILE --name NAME`"
    call.out.table(("dictionary", "latest"), rows, empty=empty)


@dictionary.command("show")
@click.argument("name")
@with_broker_options
def show(call: CommandContext, name: str) -> None:
    """Print a data dictionary as a Frictionless Table Schema.

    NAME is a published dictionary, NAME@VERSION, or a file such as REDCap's data dictionary.
    """
    schema = format_table_schema(load_dictionary(call, name, None))
    call.out.result(schema, json.dumps(schema, ensure_ascii=False, indent=2))
