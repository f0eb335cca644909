#!/bin/sh
# Builds {{name}}.wasm: CPython with app.py, the SDK, and the imported packages of .venv.
set -eu
cd "$(dirname "$0")"
# All imports of the contract. The agent's rights decide what it may do with them.
world=durable-agent
python=.venv/bin/python
if [ ! -x $python ] && ! python3 -m venv .venv; then
  rm -rf .venv # Python leaves an incomplete one.
  echo "build.sh: no venv; install Python 3.11 or later, on Debian with: apt-get install python3-venv" >&2
  exit 1
fi
if ! $python -c 'import sys; sys.exit(sys.version_info < (3, 11))'; then
  echo "build.sh: .venv has $($python --version 2>&1), but 3.11 or later is needed." >&2
  echo "          Install it, for example 3.13, then run: rm -r .venv && python3.13 -m venv .venv" >&2
  exit 1
fi
if ! $python -c 'from importlib.util import find_spec as f; exit(not (f("componentize_py") and f("pytest")))'; then
  $python -m pip --version >/dev/null 2>&1 || $python -m ensurepip >/dev/null
  $python -m pip install --quiet componentize-py==0.25.1 pytest
fi
# Without the second, componentize-py would also find the packages of this machine.
export RUST_BACKTRACE=0 VIRTUAL_ENV="$PWD/.venv"
if [ -n "${CAXTON_DEV:-}" ]; then # `caxton agent dev` compiles only when the packages have changed.
  PYTHONPATH=sdk exec $python -P -m caxton.libraries.development_build "{{name}}.wasm" \
    .venv/bin/componentize-py -d wit -w $world componentize
fi
packages=$($python -c 'import sysconfig; print(sysconfig.get_path("purelib"))')
# The SDK is imported first: it must see which generators of random numbers get a seed, and reseeds the others.
entry=$(mktemp -d)
trap 'rm -rf "$entry"' EXIT
cat >"$entry/caxton_entry.py" <<'END'
import caxton.libraries.program
from app import Handler
caxton.libraries.program.finish()
END
.venv/bin/componentize-py -d wit -w $world componentize -p . -p sdk -p "$packages" \
  -p "$entry" caxton_entry -o "{{name}}.wasm"
