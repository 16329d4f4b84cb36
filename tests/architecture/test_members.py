"""Members of the workspace declare the Roost packages that they import, and no others.

Together with deptry, which does the same for everybody else's packages, this makes the lock file
tell the truth that ``test_closure`` relies on.
"""

import ast
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from roost.site.service_registry import SERVICES

from .task_side import ROOT

WHOLE = tomllib.loads((ROOT / "pyproject.toml").read_text())
MEMBERS = [ROOT / folder for folder in WHOLE["tool"]["uv"]["workspace"]["members"]]


def packages_of(member: Path) -> set[str]:
    """Return the packages that a member brings: its uppermost folders that are no namespaces."""
    source = member / "src"
    found = {file.parent.relative_to(source).parts for file in source.rglob("__init__.py")}
    return {
        ".".join(each) for each in found if not any(each[:n] in found for n in range(len(each)))
    }


PACKAGES = {
    tomllib.loads((member / "pyproject.toml").read_text())["project"]["name"]: packages_of(member)
    for member in MEMBERS
}
RENAMED = {"client": "roost-client-sdk"}
"""The members whose natural distribution name belongs to an unrelated package."""
PROCESSES = {"roost-cli": {f"roost-{service.name}" for service in SERVICES}}
"""What a member runs as processes, by name, and need not import."""


def imports(source: str) -> Iterator[str]:
    """Yield the full names of all that a source imports."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


@cache
def distribution(name: str) -> str | None:
    """Return the member whose package a name is in."""
    for member, packages in PACKAGES.items():
        if any(f"{name}.".startswith(f"{package}.") for package in packages):
            return member
    return None


@cache
def used(member: Path) -> set[str]:
    """Return the members that a member's sources import, itself left out."""
    own = tomllib.loads((member / "pyproject.toml").read_text())["project"]["name"]
    found = {
        distribution(name)
        for path in (member / "src").rglob("*.py")
        for name in imports(path.read_text())
        if name.startswith("roost.")
    }
    assert None not in found, f"{member} imports a package of Roost that no member has"
    return {each for each in found if each is not None} - {own}


def declared(member: Path) -> set[str]:
    """Return the members that a member's pyproject.toml names as dependencies."""
    project = tomllib.loads((member / "pyproject.toml").read_text())["project"]
    names = {re.split(r"[^a-z-]", line)[0] for line in project["dependencies"]}
    return {name for name in names if name.startswith("roost-")}


@pytest.mark.parametrize("member", MEMBERS, ids=lambda path: path.name)
def test_member_dependencies_match_its_imports(member: Path) -> None:
    name = tomllib.loads((member / "pyproject.toml").read_text())["project"]["name"]
    processes = PROCESSES.get(name, set())
    assert used(member) <= declared(member)
    assert declared(member) - processes <= used(member)


def test_no_two_members_share_a_package() -> None:
    packages = [name for each in PACKAGES.values() for name in each]
    assert len(set(packages)) == len(packages)
    assert all(name.startswith("roost.") for name in packages)
    assert not [p for p in packages for other in packages if p.startswith(f"{other}.")]


def test_architecture_page_matches_member_packages_and_dependencies() -> None:
    page = (ROOT / "docs/concepts/architecture.md").read_text()
    rows = re.findall(
        r"^\| `([a-z-/]+)` \|[^|]+\| (`roost\.[^|]+) \| ([^|]+) \|$", page, re.MULTILINE
    )
    assert {ROOT / folder for folder, _, _ in rows} == set(MEMBERS)
    for folder, packages, said in rows:
        assert set(re.findall(r"`(roost\.[a-z_.]+)`", packages)) == packages_of(ROOT / folder)
        named = {"no other member": set(), "all members": set(PACKAGES) - {"roost-cli"}}.get(
            said, {RENAMED.get(word, f"roost-{word}") for word in said.split(", ")}
        )
        assert named == declared(ROOT / folder), folder


def test_root_distribution_includes_all_members_and_their_dependencies() -> None:
    packages = WHOLE["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    assert {ROOT / folder for folder in packages} == {member / "src/roost" for member in MEMBERS}
    needed: dict[str, set[str]] = {}
    name_of = re.compile(r"[A-Za-z0-9_-]+")
    for member in MEMBERS:
        project = tomllib.loads((member / "pyproject.toml").read_text())["project"]
        for line in project["dependencies"]:
            name = name_of.findall(line)[0]
            if not name.startswith("roost-"):
                needed.setdefault(name, set()).add(line)
    whole = {line: name_of.findall(line)[0] for line in WHOLE["project"]["dependencies"]}
    assert set(whole.values()) == set(needed)
    assert [line for line, name in whole.items() if line not in needed[name]] == []


def test_board_distribution_has_the_same_packages_and_fewer_dependencies() -> None:
    board = tomllib.loads((ROOT / "deploy/board/pyproject.toml").read_text())
    included = board["tool"]["hatch"]["build"]["targets"]["wheel"]["force-include"]
    packages = WHOLE["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    assert included == {f"../../{folder}": "roost" for folder in packages}
    assert set(board["project"]["dependencies"]) < set(WHOLE["project"]["dependencies"])


def test_namespace_packages_have_no_init_file() -> None:
    for member in MEMBERS:
        roots = (member / "src" / "roost", member / "src" / "roost" / "protocol")
        assert not [root for root in roots if (root / "__init__.py").exists()]


def test_imports_inside_a_function_are_detected(tmp_path: Path) -> None:
    source = "def f():\n    from roost.protocol.round import topics\n    import roost.cli.app\n"
    found = {distribution(name) for name in imports(source)}
    assert found == {"roost-round-protocol", "roost-cli"}


def test_install_instructions_never_name_an_extra_without_a_source() -> None:
    """A clone has the members, not `roost` itself: pip would look for it elsewhere."""
    by_name = re.compile(r"""roost\[\w+\](?! @ )""")
    manual = ("docs", "specs", "train", "examples", "README.md")
    sources = [*MEMBERS, *(ROOT / name for name in manual)]
    files = {
        file
        for source in sources
        for file in ([source] if source.is_file() else source.rglob("*"))
        if file.suffix in {".md", ".py"} and "node_modules" not in file.parts
    }
    assert not [file for file in sorted(files) if by_name.search(file.read_text())]
