"""The files that a compiled program can read. A node gives it none, so the build copies them into its memory, compressed.

| embedded | so that |
|---|---|
| the standard library's modules that are not imported yet | an `import` inside a function works |
| each module and package that embedded code imports anywhere, with the data files of installed ones | the same; packages find their data |
| the project's files that `data` in `[tool.caxton]` of `pyproject.toml` names | `open("prompt.txt")` works |

SECURITY: other files of the project stay out, because a folder often has `.env` or a key.
"""

import builtins
import contextlib
import errno
import io
import os
import re
import stat
import sys
import zlib
from collections.abc import Iterable, Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import spec_from_file_location
from types import ModuleType
from typing import Any

from .hooks import replace

PROJECT = "/0"
"""componentize-py mounts the folders of its option `-p` by their numbers."""

_LEFT_OUT = frozenset(
    [
        "__pycache__",
        "test",
        "tests",
        "idlelib",
        "tkinter",
        "turtledemo",
        "turtle.py",
        "ensurepip",
        "venv",
        "pydoc_data",
        "_pyrepl",
        "site-packages",
    ]
)
TOOLS = frozenset(
    ["caxton", "componentize_py", "pip", "pkg_resources", "pygments", "pytest", "_pytest", "setuptools", "wit_world"]
)
_NO_DATA = (".pyc", ".pyi", ".so", ".pyd", ".dylib", ".a", ".c", ".h", ".pyx", ".md", ".rst")
_IMPORT = re.compile(rb"^[ \t]*(?:from[ \t]+(\w+)|import[ \t]+([\w., \t]+))", re.MULTILINE)

_files: dict[str, bytes] = {}
_folders: dict[str, set[str]] = {}
_listings: dict[str, list[str]] = {}


def names_in(folder: str) -> list[str]:
    """The entries that a folder had during the build, also those that are not embedded."""
    if folder not in _listings:
        try:
            _listings[folder] = sorted(os.listdir(folder))
        except OSError:
            return []
    return _listings[folder]


def embed(packages: Iterable[str] = ()) -> None:
    """Copies the files, also those of these packages, and replaces the functions that read files."""
    # Not `os`, which is frozen into the interpreter.
    library = os.path.dirname(contextlib.__file__)
    loaded = {getattr(module, "__file__", None) for module in list(sys.modules.values())}
    for path in files_below(library):
        if path.endswith(".py") and path not in loaded:
            _add(path)
    _add_packages([folder for folder in sys.path if not folder.startswith(library)], loaded, packages)
    for path in data_files(PROJECT):
        _add(path)
    sys.meta_path.insert(sys.meta_path.index(PathFinder), _Finder())
    for owner, name, function in (
        (builtins, "open", _open),
        (io, "open", _open),
        (os, "stat", _stat),
        (os, "lstat", _stat),
        (os, "listdir", _listdir),
        (os, "scandir", _scandir),
    ):
        replace(owner, name, function)


def files_below(path: str) -> Iterator[str]:
    if os.path.isfile(path):
        yield path
    for name in names_in(path):
        if name not in _LEFT_OUT and not name.startswith("."):
            yield from files_below(f"{path}/{name}")


def _content(path: str) -> bytes:
    with open(path, "rb") as file:
        return file.read()


def _add(path: str) -> None:
    add(path, zlib.compress(_content(path)))


def add(path: str, compressed: bytes) -> None:
    _files[path] = compressed
    while path != "/":
        path, name = os.path.split(path)
        _folders.setdefault(path, set()).add(name)


def _add_packages(folders: list[str], loaded: set[str | None], packages: Iterable[str]) -> None:
    wanted = {name.partition(".")[0] for name in (*sys.modules, *packages)}
    seen = set(TOOLS | sys.stdlib_module_names)
    while missing := wanted - seen:
        seen |= missing
        roots = [
            f"{folder}/{name}" for folder in folders for name in names_in(folder) if name.removesuffix(".py") in missing
        ]
        for path in (path for root in roots for path in files_below(root)):
            if path.endswith(".py"):
                wanted.update(imports_in(_content(path)))
            elif path.startswith(f"{PROJECT}/") or path.endswith(_NO_DATA):
                continue
            if path not in loaded:
                _add(path)


def imports_in(source: bytes) -> Iterator[str]:
    """The packages that a module imports anywhere."""
    for package, names in _IMPORT.findall(source):
        yield from re.findall(r"(?:^|,)\s*(\w+)", (package or names).decode())


def data_files(project: str) -> Iterator[str]:
    if "pyproject.toml" not in names_in(project):
        return
    import glob
    import tomllib

    with open(f"{project}/pyproject.toml", encoding="utf-8-sig") as file:
        patterns = tomllib.loads(file.read()).get("tool", {}).get("caxton", {}).get("data", [])
    if not isinstance(patterns, list) or not all(isinstance(pattern, str) for pattern in patterns):
        raise ValueError('pyproject.toml: `data` of `[tool.caxton]` must be a list such as ["prompts/*.txt"]')
    for pattern in patterns:
        found = map(os.path.abspath, glob.glob(os.path.join(glob.escape(project), pattern), recursive=True))
        paths = [path for match in found for path in files_below(match) if path.startswith(f"{project}/")]
        if not paths:
            raise ValueError(f"pyproject.toml: `{pattern}` in `data` matches no file of the project")
        yield from paths


def _read(path: str) -> bytes:
    if path in _folders:
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), path)
    if path not in _files:
        raise _missing(path)
    return zlib.decompress(_files[path])


def _missing(path: str) -> FileNotFoundError:
    reason = "a program has only the files that `data` in `[tool.caxton]` of pyproject.toml names"
    return FileNotFoundError(errno.ENOENT, reason, path.removeprefix(f"{PROJECT}/"))


def _absolute(path: Any) -> str:
    return os.path.normpath(os.path.join(PROJECT, os.fsdecode(path)))


def _open(
    file: Any,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    *more: Any,
    **options: Any,
) -> Any:
    if isinstance(file, int):
        return _open_descriptor(file, mode, buffering, encoding, errors, newline, *more, **options)
    if set(mode) & set("wax+"):
        raise OSError(errno.EROFS, "a program cannot write files: store data with `caxton.kv`", file)
    content = io.BytesIO(_read(_absolute(file)))
    replace(content, "name", file)
    return (
        content
        if "b" in mode
        else io.TextIOWrapper(content, encoding if encoding not in (None, "locale") else "utf-8", errors, newline)
    )


_open_descriptor: Any = open


def _stat(path: Any, **_: Any) -> os.stat_result:
    if isinstance(path, int):
        return os.fstat(path)
    path = _absolute(path)
    mode, size = (stat.S_IFDIR | 0o555, 0) if path in _folders else (stat.S_IFREG | 0o444, len(_read(path)))
    return os.stat_result((mode, zlib.crc32(os.fsencode(path)), 0, 1, 0, 0, size, 0, 0, 0))


def _listdir(path: Any = ".") -> list[str]:
    folder = _absolute(path)
    if folder not in _folders:
        raise _missing(folder)
    return sorted(_folders[folder])


class _Entry:
    """As `os.DirEntry`."""

    def __init__(self, folder: str, name: str) -> None:
        self.name, self.path = name, os.path.join(folder, name)

    def __fspath__(self) -> str:
        return self.path

    def is_dir(self, **_: Any) -> bool:
        return _absolute(self) in _folders

    def is_file(self, **_: Any) -> bool:
        return not self.is_dir()

    def is_symlink(self) -> bool:
        return False

    is_junction = is_symlink

    def stat(self, **_: Any) -> os.stat_result:
        return _stat(self)


class _Entries(contextlib.nullcontext[Any]):
    """As the result of `os.scandir`: an iterator that is its own context manager."""

    def __init__(self, entries: Iterator[_Entry]) -> None:
        super().__init__(self)
        self._entries = entries

    def __iter__(self) -> Iterator[_Entry]:
        return self

    def __next__(self) -> _Entry:
        return next(self._entries)

    def close(self) -> None: ...


def _scandir(path: Any = ".") -> _Entries:
    return _Entries(iter([_Entry(os.fsdecode(path), name) for name in _listdir(path)]))


class _Loader(SourceFileLoader):
    def get_data(self, path: str) -> bytes:
        return _read(path)

    def path_stats(self, path: str) -> dict[str, Any]:
        raise OSError("no cached bytecode")


class _Finder:
    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        stems = [f"{folder}/{name.rpartition('.')[2]}" for folder in path or sys.path]
        for stem in stems:
            for source, folders in ((f"{stem}/__init__.py", [stem]), (f"{stem}.py", None)):
                if source in _files:
                    loader = _Loader(name, source)
                    return spec_from_file_location(name, source, loader=loader, submodule_search_locations=folders)
        portions = [stem for stem in stems if stem in _folders]
        if not portions:
            return None
        namespace = ModuleSpec(name, None, is_package=True)
        namespace.submodule_search_locations = portions
        return namespace
