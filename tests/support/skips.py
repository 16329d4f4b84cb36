"""A pytest plugin that keeps a run from passing because tests were skipped."""

import pytest

#: The exit code of a run in which nothing failed but something was skipped, as in Automake.
COULD_NOT_RUN = 77


def pytest_addoption(parser: pytest.Parser) -> None:
    summary = f"exit with {COULD_NOT_RUN} if a test was skipped and none failed"
    parser.addoption("--no-skips", action="store_true", help=summary)


def pytest_sessionfinish(session: pytest.Session) -> None:
    config = session.config
    if not config.getoption("--no-skips") or hasattr(config, "workerinput"):
        return
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    no_failure = session.exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)
    if no_failure and reporter.stats.get("skipped"):
        reporter.write_line("error: --no-skips forbids the skipped tests listed below", red=True)
        session.exitstatus = COULD_NOT_RUN
