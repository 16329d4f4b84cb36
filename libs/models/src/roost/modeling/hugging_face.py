"""Reading a pretrained model's files from a directory or the Hugging Face Hub, never its code."""

import importlib
import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from roost.chassis.user_errors import RoostError, UsageError
from roost.datasets.pretrained_tokenizer import PretrainedTokenizer


def require_package(module: str, package: str = "") -> Any:
    """Import an optional package, or raise `UsageError` with the command that installs it."""
    try:
        return importlib.import_module(module)
    except ImportError as error:
        name = package or module
        raise UsageError(f"this model needs {name} ({error}); run `pip install {name}`") from error


@contextmanager
def loading(subject: str, hint: str = "") -> Iterator[None]:
    """Report any exception of a library as a usage error."""
    try:
        yield
    except RoostError:
        raise
    except Exception as error:
        reason = str(error).strip().partition("\n")[0].rstrip(". ") or type(error).__name__
        if "trust_remote_code" in str(error):
            reason = "it needs its own Python code, which Roost never runs"
            hint = "; load it in a module of your own, and convert that with --torch"
        raise UsageError(f"cannot load {subject}: {reason}{hint}") from error


def read_json(source: str, name: str) -> Any:
    """Return the content of one of a model's JSON files, or None if it has no such file."""
    path = Path(source, name)
    if not Path(source).is_dir():
        hub = require_package("huggingface_hub")
        try:
            path = Path(hub.hf_hub_download(source, name))
        except hub.errors.LocalEntryNotFoundError:  # offline, or from a mirror that lacks the file
            is_known_absent = hub.try_to_load_from_cache(source, name) is not None
            if not is_known_absent and name in hub.list_repo_files(source):
                raise
            return None
        except hub.errors.EntryNotFoundError:
            return None
    return json.loads(path.read_bytes()) if path.is_file() else None


def load_tokenizer(source: str) -> PretrainedTokenizer:
    """Load the tokenizer of a model on the Hub or in a directory.

    Raises:
        UsageError: If there is none that devices can run.
    """
    with loading(f"the tokenizer of {source}"):
        loader = require_package("transformers").AutoTokenizer
        tokenizer = loader.from_pretrained(source, trust_remote_code=False)
        # Without the tokenizer's files, Transformers returns one that has only special tokens.
        is_empty = len(tokenizer) <= len(tokenizer.all_special_ids)
        if is_empty or not hasattr(tokenizer, "backend_tokenizer"):
            raise UsageError(
                f"{source} has no tokenizer.json; add it with `tokenizer.save_pretrained`"
            )
        pads = [at for at in (tokenizer.pad_token_id, tokenizer.eos_token_id) if at is not None]
        return PretrainedTokenizer.from_definition(tokenizer.backend_tokenizer.to_str(), pads)


def load_transformer(source: str, auto_class: str) -> tuple[Any, set[str]]:
    """Load a float32 model, and return it with the names of the weights that its files lack."""
    transformers = require_package("transformers")
    verbosity = transformers.logging.get_verbosity()
    transformers.logging.set_verbosity_error()  # It would list the weights of the unused head.
    try:
        model, report = getattr(transformers, auto_class).from_pretrained(
            source, trust_remote_code=False, output_loading_info=True
        )
    finally:
        transformers.logging.set_verbosity(verbosity)
    return model.float().eval(), set(report["missing_keys"])
