"""A pytest plugin that emulates macOS: `make test ARGS="-p tests.support.as_macos"`."""

from tests.support.platform_emulation import emulate

emulate("darwin")
