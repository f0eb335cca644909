#!/bin/sh
# Builds {{name}}.wasm: QuickJS with the agent, the SDK and the imported packages.
set -eu
cd "$(dirname "$0")"
if ! command -v npm >/dev/null || ! node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)'; then
  found=$(node --version 2>/dev/null || echo none)
  echo "build.sh: Node.js 26 or later with npm is needed, found: $found. Install it from https://nodejs.org" >&2
  exit 1
fi
[ -d node_modules ] || npm install --no-audit --no-fund
npm run --silent build
