"""Finding the samples, classes and splits in a directory tree."""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from roost.datasets.errors import DatasetError
from roost.datasets.model_input import ModelInput
from roost.datasets.writer import class_name
from roost.tables.parsing.categories import CategoryLookup
from roost.wire.name_lists import quote_names
from roost.wire.notes import Note, NoteLike

_SYSTEM_NAMES: Final = frozenset(
    {"thumbs.db", "desktop.ini", "__macosx", "@eadir", "$recycle.bin", "__pycache__", "icon\r"}
)
_TRAINING: Final = ("train", "training")
_HELD_OUT: Final = (
    "val",
    "valid",
    "validation",
    "dev",
    "eval",
    "evaluation",
    "holdout",
    "test",
    "testing",
)
"""The names of a held-out split, by preference."""
_SPLIT_WORD: Final = re.compile(
    rf"(?<![a-z])({'|'.join((*_TRAINING, *_HELD_OUT))})(?:set|data|dataset|images)?(?![a-z])"
)
_DATED: Final = re.compile(r"(?:19|20)\d\d")
_WRAPPERS: Final = ("images", "imgs", "data")
_MAX_EXAMPLES: Final = 3


class Source(NamedTuple):
    """A directory whose files, at any depth, are samples of one class.

    Attributes:
        path: The directory, or a single file.
        label: The class; None if the samples have none.
        held_out: Whether the samples are reserved for evaluation.
    """

    path: Path
    label: str | None = None
    held_out: bool = False


class SkippedFiles:
    """The number of skipped files for each reason, with a few examples."""

    def __init__(self) -> None:
        self._counts = Counter[str]()
        self._examples = defaultdict[str, list[str]](list)

    def add(self, path: Path, reason: str) -> None:
        """Record a skipped file."""
        self._counts[reason] += 1
        if self._counts[reason] <= _MAX_EXAMPLES:
            shown = f"{path.parent.name}/{path.name}".removeprefix("/")
            self._examples[reason].append(shown.encode(errors="replace").decode())

    def notes(self) -> Iterator[str]:
        """Yield one message for each reason."""
        for reason, count in self._counts.items():
            examples = ", ".join(self._examples[reason]) + (", …" if count > _MAX_EXAMPLES else "")
            yield f"skipped {count} file{'s' * (count > 1)} ({reason}): {examples}"


def _entries(folder: Path) -> list[Path]:
    """Return a directory's entries by name, without hidden ones and the operating system's."""
    return sorted(
        path
        for path in folder.iterdir()
        if not path.name.startswith(".") and path.name.lower() not in _SYSTEM_NAMES
    )


def walk_files(path: Path, parents: frozenset[Path] = frozenset()) -> Iterator[Path]:
    """Yield a file, or the regular files below a directory. Links are followed, except in loops."""
    if not path.is_dir():
        if not parents or path.is_file():
            yield path
    elif (resolved := path.resolve()) not in parents:
        for entry in _entries(path):
            yield from walk_files(entry, parents | {resolved})


def _parse_split_name(folder: Path) -> tuple[str, str]:
    """Return the word for a split in a name such as `seg_train`, or "", and the other letters."""
    name = re.sub("(?<=[a-z])(?=[A-Z])", "_", folder.name).lower()
    match = _SPLIT_WORD.search(name)
    return match[1] if match else "", re.sub(r"[\W\d_]", "", _SPLIT_WORD.sub("", name))


def _is_wrapper(folder: Path) -> bool:
    return bool(_parse_split_name(folder)[0]) or folder.name.lower() in _WRAPPERS


class DirectoryLayout:
    """The sources of samples in a directory that may have split and class subdirectories.

    Args:
        is_sample: Whether a file's name suggests a sample.
        model: The model, whose class names resolve ambiguous layouts.
        leave_out: The names of class directories to skip.

    Attributes:
        notes: The decisions to report.
        skipped: The files that belong to no class.
    """

    def __init__(
        self,
        is_sample: Callable[[Path], bool],
        model: ModelInput | None = None,
        leave_out: Collection[str] = (),
    ) -> None:
        self.notes: list[NoteLike] = []
        self.skipped = SkippedFiles()
        self._is_sample = is_sample
        self._classes = CategoryLookup(model.classes if model else ())
        self._leave_out = {class_name(name) for name in leave_out}

    def find_sources(self, root: Path, *, labeled: bool | None) -> list[Source]:
        """Return the sources below `root`, with the held-out ones last.

        Args:
            root: The directory.
            labeled: Whether subdirectories are classes; None decides by the layout.

        Raises:
            DatasetError: If classes are required, but there are no subdirectories.
        """
        root = self._skip_wrappers(root)
        splits = self._find_splits(root) or [root]
        if labeled is None:
            subdirectories = self._subdirectories(splits[0])
            labeled = len(subdirectories) > 1 or bool(subdirectories and not self._loose(splits[0]))
        if not labeled:
            return [Source(split, None, split != splits[0]) for split in splits]
        if not self._subdirectories(splits[0]):
            raise DatasetError(
                f"{splits[0]} has no subdirectory with samples; a classifier needs one per class, "
                f"such as {splits[0] / 'cat'}"
            )
        sources = []
        for split in splits:
            for path in self._loose(split):
                self.skipped.add(path, "not in a class directory")
            sources += [
                Source(path, class_name(path.name), split != splits[0])
                for path in self._subdirectories(split)
            ]
        self._check_classes(sources, root)
        return sources

    def _check_classes(self, sources: list[Source], root: Path) -> None:
        """Report supposed classes that are probably another level of the tree."""
        training = [source.path for source in sources if not source.held_out]
        held_out = [source.path for source in sources if source.held_out]
        if all(self._is_class(source.path) for source in sources):
            return
        if len(held_out) == 1 and _is_wrapper(held_out[0]) and not any(map(_is_wrapper, training)):
            split = held_out[0].relative_to(root).parts[0]
            raise DatasetError(
                f"{split}/ shares no class with the training data: it has "
                f"{quote_names([path.name for path in held_out])}. Sort its files into the same "
                f"class directories, or skip it with --leave-out {split!r}"
            )
        shared = self._shared_subdirectories(training)
        if sum(not _DATED.match(name) for name in shared) > 1:
            self.notes.append(
                Note.warning(
                    f"the classes {quote_names([path.name for path in training])} all contain "
                    f"{quote_names(shared)}. If those are the classes or the splits, arrange the "
                    "files as CLASS/, or as train/CLASS/ and val/CLASS/"
                )
            )

    def _shared_subdirectories(self, folders: list[Path]) -> list[str]:
        names = Counter(path.name for folder in folders for path in self._subdirectories(folder))
        return [name for name, count in names.items() if count == len(folders) > 1]

    def _unwrap_split(self, split: Path) -> Path:
        """Descend into `train/train` or `train/images`, if that holds the class directories."""
        match self._subdirectories(split):
            case [child] if not self._loose(child) and not self._is_class(child):
                if _is_wrapper(child):
                    return self._unwrap_split(child)
        return split

    def _subdirectories(self, folder: Path) -> list[Path]:
        return [
            path
            for path in _entries(folder)
            if path.is_dir() and class_name(path.name) not in self._leave_out
            if any(map(self._is_sample, walk_files(path, frozenset({folder.resolve()}))))
        ]

    def _loose(self, folder: Path) -> list[Path]:
        return [path for path in _entries(folder) if path.is_file() and self._is_sample(path)]

    def _is_class(self, folder: Path) -> bool:
        return self._classes.index_of(class_name(folder.name)) is not None

    def _skip_wrappers(self, root: Path) -> Path:
        """Descend into a lone directory of directories, such as an unpacked archive."""
        inner = root
        while (
            len(children := self._subdirectories(inner)) == 1
            and not self._loose(inner)
            and not self._is_class(children[0])
            and not self._loose(children[0])
        ):
            inner = children[0]
        if inner != root:
            self.notes.append(f"reading {inner}, the only directory with samples")
        return inner

    def _find_splits(self, root: Path) -> list[Path]:
        """Return the training split and any held-out one; empty if the directory has no splits."""
        children = {path: _parse_split_name(path) for path in self._subdirectories(root)}
        plain_first = sorted(children, key=lambda path: len(path.name))
        exact = [path for path in children if path.name.lower() == children[path][0]]

        def find(words: Collection[str]) -> Path | None:
            """Return a split, preferring `test` to a name such as `eval_results`."""
            matches = (
                path
                for paths in (exact, plain_first)
                for word in words
                for path in paths
                if children[path][0] == word
            )
            return next(matches, None)

        training, held_out = find(_TRAINING), find(_HELD_OUT)
        if training is None or held_out is None:
            return []
        splits = [self._unwrap_split(training), self._unwrap_split(held_out)]
        if children[training][1] != children[held_out][1] and not self._shared_subdirectories(
            splits
        ):
            return []  # classes, like "train_station" and "test_tube"
        has_other_names = not all(word for word, _ in children.values())
        if has_other_names and not self._subdirectories(training):
            return []  # "train" is a class, like "car"
        self.notes.append(f"{training.name}/ is for training, and {held_out.name}/ is held out")
        self.notes += [
            f"skipped {path.name}/; import it separately to use it"
            for path in children
            if path not in (training, held_out)
        ]
        return splits
