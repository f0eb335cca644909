"""The build of `caxton agent dev`, which runs in the project's folder:

    python -m caxton.libraries.development_build OUTPUT COMPONENTIZE...

CPython with the SDK and the packages is kept, and the project's files are appended to it. The node compiles the kept part only once.
"""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import zlib
from pathlib import Path

from . import files

_MODULE_IMPORT = re.compile(rb"^(?:from[ \t]+([\w.]+)[ \t]+import|import[ \t]+([\w.]+))", re.MULTILINE)
_SDK = Path(__file__).parents[2]
_PACKAGES = Path(sysconfig.get_path("purelib"))


def _sources(project: str) -> tuple[dict[str, bytes], set[str]]:
    """`app.py` and the project's modules that it can import, by their paths; and all packages that these import."""
    sources: dict[str, bytes] = {}
    wanted, seen = {"app"}, set(files.TOOLS)
    while missing := wanted - seen:
        seen |= missing
        roots = [f"{project}/{name}" for name in files.names_in(project) if name.removesuffix(".py") in missing]
        for path in (path for root in roots for path in files.files_below(root) if path.endswith(".py")):
            sources[path] = Path(path).read_bytes()
            wanted.update(files.imports_in(sources[path].removeprefix(b"\xef\xbb\xbf")))
    return sources, wanted


def _entry(sources: dict[str, bytes], imported: set[str]) -> str:
    """The module from which the kept part is built. It changes with all that this part depends on."""
    installed = sorted(name for name in os.listdir(_PACKAGES) if name != "__pycache__")
    packages = sorted(imported.intersection(name.removesuffix(".py") for name in installed) - files.TOOLS)
    found = (b"".join(names).decode() for source in sources.values() for names in _MODULE_IMPORT.findall(source))
    modules = sorted({name for name in found if name.partition(".")[0] in packages})
    tools = sorted([*_SDK.glob("caxton/**/*.py"), *Path("wit").glob("**/*.wit")])
    stamps = [installed, sys.argv[2:], [(str(path), path.stat().st_mtime_ns) for path in tools]]
    return (
        f"# {stamps!r}\n"
        "import caxton.libraries.development\n"
        f"Handler = caxton.libraries.development.prepare({modules!r}, {packages!r})\n"
    )


def _base(entry: str, componentize: list[str]) -> bytes:
    folder = Path(sys.prefix, "caxton-dev")
    module, base, done = folder / "entry/caxton_entry.py", folder / "base.wasm", folder / "done"
    if not done.exists() or done.read_text() != entry:
        shutil.rmtree(folder, ignore_errors=True)
        module.parent.mkdir(parents=True)
        module.write_text(entry)
        # The first folder is the project's.
        paths = [word for path in (module.parent, _SDK, _PACKAGES) for word in ("-p", str(path))]
        subprocess.run([*componentize, *paths, "caxton_entry", "-o", str(base)], check=True)
        done.write_text(entry)
    return base.read_bytes()


def _argument_section(text: str) -> bytes:
    content = f"\x0fcaxton:argument{text}".encode()
    length = [len(content) >> shift & 0x7F | (0x80 if shift < 28 else 0) for shift in range(0, 35, 7)]
    return bytes([0, *length]) + content


def _main(output: str, *componentize: str) -> None:
    project = os.getcwd()
    sources, imported = _sources(project)
    contents = sources | {path: Path(path).read_bytes() for path in files.data_files(project)}
    argument = {
        os.path.relpath(path, project): base64.b64encode(zlib.compress(content)).decode()
        for path, content in sorted(contents.items())
    }
    base = _base(_entry(sources, imported), list(componentize))
    Path(output).write_bytes(base + _argument_section(json.dumps(argument)))


if __name__ == "__main__":
    try:
        _main(*sys.argv[1:])
    except (OSError, ValueError, subprocess.CalledProcessError) as error:
        sys.exit(f"build.sh: {error}")
