"""The quick reader of package metadata agrees with `importlib.metadata`."""

from importlib.metadata import distributions

from roost.projects.installed_packages import read_installed_packages

from tests.support.package_index import write_files

HEADER = "Metadata-Version: 2.1\nName: {}\nVersion: 1.0\n"
FILES = {
    "wheel-1.0.dist-info/METADATA": HEADER.format("Wheel")
    + "License: first line\n        Name: indented\n        \n        Requires-Dist: indented\n"
    + "requires-dist: a>=1\nProvides-Extra: fast\nRequires-Dist: b; extra == 'fast'\n"
    + "\nRequires-Dist: in-the-description\n",
    "windows-1.0.dist-info/METADATA": HEADER.format("windows").replace("\n", "\r\n"),
    "egg.egg-info/PKG-INFO": HEADER.format("egg"),
    "egg.egg-info/requires.txt": "a\n\n[fast]\nb\n",
    "single-1.0.egg-info": HEADER.format("single"),
}


def test_every_layout_of_metadata_gives_the_standard_fields(tmp_path):
    write_files(tmp_path, FILES)
    expected = {
        (
            found.name,
            found.version,
            *(found.requires or ()),
            *found.metadata.get_all("Provides-Extra", ()),
        )
        for found in distributions(path=[str(tmp_path)])
    }
    packages = read_installed_packages([str(tmp_path)])
    assert {(p.name, p.version, *p.requires, *p.extras) for p in packages} == expected
    assert len(expected) == 4


def test_leftovers_of_an_interrupted_installation_are_skipped(tmp_path):
    write_files(tmp_path, {"gone-1.0.dist-info/RECORD": "", "empty-1.0.dist-info/METADATA": ""})
    assert list(read_installed_packages([str(tmp_path)])) == []
