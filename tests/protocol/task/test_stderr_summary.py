"""Which line of standard error says why a program failed: real ones of Python, and of others."""

import subprocess
import sys

import pytest
from roost.protocol.task.stderr_summary import clean_stderr, find_error_line

BAR = r"""
import sys
sys.stderr.write("\r 50%|█████     | 2/4 [00:01<00:01, 1.9it/s]")
"""
LAST_BAR = r"""
import atexit
atexit.register(lambda: sys.stderr.write("\rloss 1.5: 100%|███| 4/4 [00:02<00:00, 1.9it/s]\n"))
"""
GROUP = "raise ExceptionGroup('two', [ValueError('a'), TypeError('b')])"
DELETED = "class A:\n  def __del__(self): raise RuntimeError('del')\na = A()\n"
THREAD = "import threading\nt = threading.Thread(target=lambda: 1 / 0)\nt.start()\nt.join()\n"
WARNS = "import atexit, warnings\natexit.register(lambda: warnings.warn('leaked'))\n"
MISSING = r"""RuntimeError("Error(s) in loading Net:\n\tMissing key: 'w'.")"""


@pytest.mark.parametrize(
    ("program", "why"),
    [
        (f"{BAR}{LAST_BAR}raise ValueError('no data')", "ValueError: no data"),
        (f"{BAR}sys.exit('no data')", "no data"),
        (f"{BAR}{LAST_BAR}sys.exit(1)", ""),
        (f"{WARNS}raise KeyboardInterrupt", "KeyboardInterrupt"),
        (f"{WARNS}raise SystemExit('no data')", "no data"),
        ("try: 1 / 0\nexcept Exception as e: raise ValueError('no') from e", "ValueError: no"),
        (f"raise {MISSING}", "RuntimeError: Error(s) in loading Net: Missing key: 'w'."),
        (GROUP, "ExceptionGroup: two (2 sub-exceptions): ValueError: a; TypeError: b"),
        (f"try: {GROUP}\nexcept Exception: raise OSError('full')", "OSError: full"),
        (f"{DELETED}raise ValueError('no data')", "ValueError: no data"),
        (f"{DELETED}raise SystemExit('no data')", "no data"),
        (f"{THREAD}raise SystemExit(1)", "ZeroDivisionError: division by zero"),
        ("x = (", "SyntaxError: '(' was never closed"),
        (
            "import faulthandler, os\nfaulthandler.enable()\nos.abort()",
            "Fatal Python error: Aborted",
        ),
    ],
)
def test_exception_line_is_found_despite_trailing_output(program: str, why: str) -> None:
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False)
    assert done.returncode != 0
    assert find_error_line(done.stderr.decode()) == why


@pytest.mark.parametrize(
    ("stderr", "why"),
    [
        ("", ""),
        ("hello\nno data\r\n", "no data"),
        ("\x1b[31mno data\x1b[0m\n\n", "no data"),
        ("  indented\n", "indented"),
        ("no data\n\tat Main.main(Main.java:3)\n", "no data"),
        ("no data\n[rank0]:[W1222 10:00:00 Group.cpp:9] Warning: not destroyed\n", "no data"),
        ("Traceback (most recent call last):\n  File", "Traceback (most recent call last):"),
        ("  + Exception Group Traceback (most recent call last):\n  |   File", ""),
        ("12it [00:01, 9.2it/s]", ""),
    ],
)
def test_other_programs_use_the_last_relevant_line(stderr: str, why: str) -> None:
    """Detail lines and trailing logs of C++ libraries are skipped."""
    assert find_error_line(stderr) == why


def test_clean_stderr_collapses_redrawn_lines_and_drops_progress_bars() -> None:
    assert clean_stderr("a\n\n\nstep 1\rstep 2\n 5%|█ | 1/20 [00:01<00:19]\n") == "a\n\nstep 2"
