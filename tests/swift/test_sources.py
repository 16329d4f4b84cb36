"""What can be known of the Swift package without Swift."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from roost.client_wasm import guest_digest

from scripts import swift_sources
from tests.architecture.task_side import ROOT, WORDS

from .symbols import NOISE_ONLY, foreign_symbols

PACKAGE = ROOT / "ios-bridge" / "swift"
MASKS = ROOT / "libs" / "tasks" / "masks" / "masks.c"


def text_of(folder: Path, pattern: str = "*.swift") -> str:
    """Return all that some files say."""
    return "".join(path.read_text() for path in sorted(folder.rglob(pattern)))


def test_generated_sources_match_the_current_guest() -> None:
    """To fix a failure, run `make guest`."""
    assert swift_sources.stale() == []
    assert guest_digest() in (swift_sources.GENERATED / "digest.c").read_text()


def test_changed_guest_digest_is_reported_as_stale(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a wrong digest, the app would refuse rounds or run the wrong guest."""
    (tmp_path / "record").write_text("0" * 64)
    monkeypatch.setattr(swift_sources, "RECORD", tmp_path / "record")
    assert swift_sources.stale() == ["digest.c"]


@pytest.mark.extra
def test_c_sources_include_only_headers_listed_in_redirect_h() -> None:
    """The macros of redirect.h would alter any header included later."""
    included = re.compile(r"^#include <(.+)>", re.MULTILINE)
    known = set(included.findall((PACKAGE / "Sources" / "CRoost" / "redirect.h").read_text()))
    used = set(included.findall(text_of(swift_sources.GUEST, "*.[ch]") + MASKS.read_text()))
    assert used - known == set()


def symbols_of(sources: list[Path], folder: Path) -> list[str]:
    """Compile C files with this machine's compiler, and return their foreign symbols."""
    if sys.platform != "linux" or not (shutil.which("cc") and shutil.which("nm")):
        pytest.skip("SKIPPED LOUDLY: needs cc and nm on Linux")
    subprocess.run(["cc", "-c", "-w", "-U_FORTIFY_SOURCE", *sources], cwd=folder, check=True)
    return foreign_symbols(subprocess.check_output(["nm", "-g", *folder.glob("*.o")], text=True))


@pytest.mark.system
def test_c_sources_call_only_redirected_or_harmless_functions(tmp_path: Path):
    """This repeats a check of `make swift` for machines without Swift."""
    sources = [*swift_sources.GENERATED.glob("*.c"), PACKAGE / "Sources" / "CRoost" / "masks.c"]
    assert symbols_of(sources, tmp_path) == NOISE_ONLY
    uses_them = re.compile(r"= .*\b(exp|log)\(")
    users = [p.name for p in swift_sources.GUEST.rglob("*.c") if uses_them.search(p.read_text())]
    assert users == ["csprng.c"]


@pytest.mark.system
def test_a_call_that_is_not_redirected_is_noticed(tmp_path: Path):
    code = 'void stop(void) { chdir("/"); exit(1); }'
    (tmp_path / "new.c").write_text(f'#include "{swift_sources.GENERATED}/names.h"\n{code}\n')
    assert symbols_of([tmp_path / "new.c"], tmp_path) == ["chdir", "stop"]


@pytest.mark.extra
@pytest.mark.slow
@pytest.mark.thorough
def test_c_sources_compile_for_apple_arm_without_fused_multiply_add(tmp_path: Path) -> None:
    pytest.importorskip("ziglang")
    compiler = [sys.executable, "-m", "ziglang", "cc", "-target", "aarch64-macos", "-O2"]
    compiler.append("-fno-builtin-fma")  # An explicit fma() rounds once in WebAssembly too.
    listing = ""
    for source in PACKAGE.glob("Sources/**/*.c"):
        subprocess.run([*compiler, "-S", source, "-o", tmp_path / "one.s"], check=True)
        listing += (tmp_path / "one.s").read_text(errors="replace")
    assert "_roost_training_main:" in listing
    assert re.search(r"\bfmul\b", listing)
    assert re.findall(r"\b(?:fn?madd|fn?msub|fmla|fmls)\b", listing) == []


def test_swift_tests_use_every_vector_file() -> None:
    """PHONE-002."""
    vectors, tests = ROOT / "specs" / "vectors", text_of(PACKAGE / "Tests")
    for path in (*(vectors / "phone").iterdir(), vectors / "sums.json"):
        assert f'vectors("{path.relative_to(vectors).as_posix()}")' in tests


def test_task_side_sources_contain_no_learning_terms() -> None:
    for name in ("Roost", "CRoost"):
        assert WORDS.findall(text_of(PACKAGE / "Sources" / name, "*.*")) == []


def test_example_is_short_and_declares_its_background_task() -> None:
    """Apple's iOS terminates an app that registers a background task missing from Info.plist."""
    example = text_of(PACKAGE / "Example")
    assert example.count("\n") < 300
    (identifier,) = re.findall(r'let backgroundTaskID = "(.+)"', example)
    assert f"<string>{identifier}</string>" in (PACKAGE / "Example" / "Info.plist").read_text()


def test_xcode_project_has_the_example_and_the_package() -> None:
    example = PACKAGE / "Example"
    project = text_of(example, "project.pbxproj")
    defined = set(re.findall(r"([0-9A-F]{24}) /\* .* \*/ = \{", project))
    assert set(re.findall("[0-9A-F]{24}", project + text_of(example, "*.xcscheme"))) == defined
    compiled = re.findall(r"(\S+) in Sources", project)
    assert set(compiled) == {path.name for path in example.glob("*.swift")}
    (package,) = re.findall(r"path = ([./]+);", project)
    products = re.findall(
        r'library\(name: "(\w+)"', (example / package / "Package.swift").read_text()
    )
    assert set(re.findall(r"(\S+) in Frameworks", project)) == set(products)


def test_sources_avoid_common_apis_of_ios_16() -> None:
    """Only Xcode checks availability; this catches the APIs that are most tempting."""
    newer = re.compile(
        r"\b(?:Duration|\w+Clock|Regex|NavigationStack|PhotosPicker|DataScanner\w+)\b|sleep\(for:"
        r"|\.appending\((?:path|component):|URL\(filePath:|URL\.\w+Directory|\.replacing\("
    )
    users = [path.name for path in PACKAGE.rglob("*.swift") if newer.search(path.read_text())]
    assert users == ["Time.swift"]  # It has the one declaration that is marked for iOS 16.
