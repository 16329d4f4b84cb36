"""The stored mapping of a REDCap study with visits, eligibility criteria and an outlier.

``python -m tests.upgrade.test_visits 1`` records it. Recorded files stay.
"""

import sys
import tempfile
from pathlib import Path

import pytest
from roost.tables import ReadOptions
from roost.tables.dictionary.importer import conformance_tag, import_with_dictionary
from roost.tables.dictionary.mapping import MappingAnswers, TableMapping
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.mapped_table import open_mapped_table, stored_dictionary

FOLDER = Path(__file__).parent / "visits"
EXPORT = "Record,redcap_event_name,age\n1,a,82\n1,b,\n2,a,90\n3,a,50\n"
SCHEMA = {
    "primaryKey": "id",
    "roost:redcap": True,
    "roost:labelResults": True,
    "roost:eligibility": "age < 85",
    "fields": [
        {"name": "id", "roost:heading": "Record"},
        {"name": "age", "type": "number", "roost:form": "entry", "constraints": {"maximum": 80}},
    ],
}


def record(file: Path) -> None:
    with tempfile.TemporaryDirectory() as root:
        export, study = Path(root, "export.csv"), parse_table_schema(SCHEMA)
        export.write_text(EXPORT)
        import_with_dictionary(
            export, Path(root, "trial"), study, MappingAnswers(), ReadOptions(), confirm=print
        )
        file.write_text(Path(root, "trial.mapping.json").read_text())


@pytest.mark.parametrize("file", sorted(FOLDER.glob("*.json")), ids=lambda file: file.stem)
def test_a_recorded_mapping_keeps_its_meaning(file: Path, tmp_path: Path) -> None:
    export, mapping = tmp_path / "export.csv", TableMapping.load(file)
    export.write_text(EXPORT)
    with open_mapped_table(export, mapping) as table:
        assert table.proposals == []
        assert table.form.source.path.read_text().split()[1:] == ["82,a,1", "82,b,1", "50,a,3"]
    study = stored_dictionary(mapping)
    assert (conformance_tag(study), study.labels_results) == ("file (79f7519bd4bf)", True)


if __name__ == "__main__":
    record(FOLDER / f"{sys.argv[1]}.json")
