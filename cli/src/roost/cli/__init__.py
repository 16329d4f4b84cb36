"""The `roost` command line: run Roost on one machine, or manage a remote one.

Each command lives in a module of `roost.cli.commands` and is imported on demand. Output goes
through `roost.cli.output`; exceptions and exit codes are in `roost.client.errors`.
"""
