"""The test files that `make changed` selects, and how many planted bugs they would detect."""

import re
import statistics
import subprocess

import pytest

from scripts.changed.repository import UnknownBaseError, changed_paths, default_base, read_selector
from scripts.changed.runner import LIMIT_S, STARTUP_S
from scripts.changed.selection import _PATH_RULES, UNRECORDED_S, Selector, fit_budget
from scripts.changed.time_limit import GRACE_S
from tests.planted.detection import PlantedBug, read_bugs
from tests.support.parts import TESTS
from tests.support.timings import recorded_seconds

ROOT = TESTS.parent
STATIC_CHECKS_S = 35
#: The CPU seconds that two cores have for tests.
BUDGET_S = 2 * (LIMIT_S - STATIC_CHECKS_S - STARTUP_S - GRACE_S)

SOURCES = {
    "shop/src/roost/shop/__init__.py": "",
    "shop/src/roost/shop/__main__.py": "from . import cart",
    "shop/src/roost/shop/cart.py": "def total():\n    from .tax import (\n        RATE,\n    )",
    "shop/src/roost/shop/tax.py": "import roost.shop.removed",
    "tests/shop/test_tax.py": "from roost.shop import tax",
    "tests/shop/test_other.py": "",
    "tests/far/test_direct.py": "from roost.shop.tax import RATE",
    "tests/far/test_indirect.py": "import roost.shop.cart",
    "tests/far/test_process.py": 'COMMAND = ["-m", "roost.shop"]',
    "tests/far/test_reader.py": 'TABLE = DATA / "prices.csv"',
    "tests/support/server.py": "",
    "tests/served/conftest.py": "from tests.support.server import server",
    "tests/served/deep/test_fixture.py": "",
    "tests/specs/test_links.py": "",
    "tests/deploy/test_units.py": "",
    "tests/web/test_build.py": "",
    "tests/client_wasm/test_package.py": "",
    "tests/upgrade/test_bindings.py": "",
    "tests/planted/test_planted.py": "",
}
DELETED = ["shop/src/roost/shop/removed.py", "tests/far/test_gone.py"]


def select(*changed, costs=None):
    selector = Selector([*SOURCES, "data/prices.csv"], SOURCES, DELETED)
    tests = selector.select(changed, costs or {})
    return [test.rpartition("/test_")[2].removesuffix(".py") for test in tests]


def test_nearer_files_come_first_and_cheaper_files_break_ties():
    tests = select("shop/src/roost/shop/tax.py", costs={"tests/far/test_process.py": 0.5})
    assert tests == ["tax", "planted", "direct", "indirect", "other", "process", "links"]


def test_an_expensive_file_is_selected_only_if_it_is_near():
    tests = select("shop/src/roost/shop/tax.py", costs=dict.fromkeys(SOURCES, 100))
    assert tests == ["tax", "planted", "direct"]


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("tests/served/conftest.py", {"fixture"}),
        ("tests/support/server.py", {"fixture"}),
        ("data/prices.csv", {"reader"}),
        ("docs/guides/page.md", {"links"}),
        ("deploy/systemd/roost.service", {"units"}),
        ("web/phone/src/main.js", {"build"}),
        ("client-wasm/guest/main.c", {"package"}),
        ("workloads/train.toml", {"bindings", "links"}),
        ("LICENSE", set()),
    ],
)
def test_a_file_that_no_test_imports_selects_its_tests_and_the_check_of_the_patches(path, expected):
    assert set(select(path)) == {*expected, "planted"}


def test_a_changed_test_file_runs_first_and_a_changed_lock_file_selects_all():
    tests = select("uv.lock", "shop/src/roost/shop/tax.py", "tests/web/test_build.py")
    assert tests[0] == "build"
    assert len(tests) == sum("/test_" in path for path in SOURCES)


def test_a_deleted_file_selects_its_importers_and_the_link_check_but_not_itself():
    assert {"direct", "links"} <= set(select(DELETED[0]))
    assert "links" in select(DELETED[1])
    assert "gone" not in select(DELETED[1])


def test_a_file_that_exceeds_the_budget_leaves_room_for_later_files():
    assert fit_budget("abcd", {"a": 3, "b": 9}, 4) == ["a", "c"]


def test_the_base_is_the_upstream_branch_or_main_or_the_previous_commit(tmp_path):
    def run(script):
        git = 'git() { command git -c user.name=Test -c user.email=test@example.invalid "$@"; }'
        subprocess.run(["sh", "-ec", f"{git}\n{script}"], cwd=tmp_path, check=True)
        return changed_paths(tmp_path, default_base(tmp_path))

    first = "git init -qb main; echo a >a; echo x >.gitignore; git add .; git commit -qm a"
    assert run(first) == set()
    assert run("touch b; git add b; git commit -qm b") == {"b"}
    assert run("git switch -qc topic; git mv a renamed; git commit -qm c") == {"a", "renamed"}
    assert run("git branch pushed; git branch -qu pushed; rm b; touch 'ü ü' x") == {"b", "ü ü"}
    assert changed_paths(tmp_path, "main") == {"a", "renamed", "b", "ü ü"}
    with pytest.raises(UnknownBaseError, match="'typo' is not a commit"):
        changed_paths(tmp_path, "typo")


def test_every_path_rule_selects_an_existing_test():
    tests = [path.relative_to(TESTS).as_posix() for path in TESTS.rglob("test_*.py")]
    prefixes = {prefix for _, prefixes, _ in _PATH_RULES for prefix in prefixes}
    assert [p for p in prefixes if not any(test.startswith(p) for test in tests)] == []


def test_a_changed_option_or_setting_selects_the_check_of_the_generated_reference():
    selector, costs = read_selector(ROOT), recorded_seconds()
    for path in ("cli/src/roost/cli/options.py", "manager/src/roost/manager/settings.py"):
        assert "tests/specs/test_generated.py" in selector.select([path], costs)


def is_thorough(bug: PlantedBug) -> bool:
    file, name, *_ = bug.test.partition("[")[0].split("::")
    marked = rf"^pytestmark = .*thorough|^@pytest.mark.thorough\n(?:.+\n)*?def {name}\b"
    return re.search(marked, (ROOT / file).read_text("utf-8"), re.MULTILINE) is not None


def test_five_minutes_on_two_cores_run_the_designated_test_of_most_planted_bugs():
    """The selector receives only the paths that a patch changes. `pytest -s` prints the scores."""
    selector, costs, bugs = read_selector(ROOT), recorded_seconds(), read_bugs()
    selected, within_budget, seconds = 0, 0, []
    for bug in bugs:
        changed = re.findall(r"^\+\+\+ b/(\S+)", bug.patch.read_text("utf-8"), re.MULTILINE)
        tests, designated = selector.select(changed, costs), bug.test.partition("::")[0]
        seconds.append(sum(costs.get(test, UNRECORDED_S) for test in tests))
        selected += designated in tests
        within_budget += designated in fit_budget(tests, costs, BUDGET_S) and not is_thorough(bug)
    median_s = statistics.median(seconds)
    print(f"Of {len(bugs)} bugs: {selected} selected, {within_budget} run within the budget.")
    print(f"The median selection costs {median_s:.0f} of {BUDGET_S:.0f} CPU seconds.")
    assert within_budget >= 0.85 * len(bugs)
    assert median_s <= BUDGET_S
