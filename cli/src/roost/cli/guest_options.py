"""The options that `roost guest run` and task requests share."""

import click

invoke_option = click.option(
    "--invoke",
    metavar="FUNCTION",
    help="Call this exported Wasm function with ARGS, and print its result.",
)
writable_root_option = click.option(
    "--writable-root",
    flag_value=True,
    default=None,
    help="Give a Wasm program a private, writable / with a copy of its inputs. The input root.tar "
    "is extracted there.",
)
