#!/usr/bin/env bash
# Works on the SDK itself; a project has a build.sh of its own.
#
#   build.sh test       run the tests with the fake node, under the address sanitizer
#   build.sh imports    make imports.o, the types of what host.c imports (needs wasm-tools and clang-19)
set -euo pipefail
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

case ${1:-} in
  test)
    for tests in test.c test_external.c test_tasks.c; do
      "${CC:-cc}" -std=c11 -g -Wall -Wextra -Werror -fsanitize=address,undefined -fno-sanitize-recover=all \
        "$tests" caxton.c databases.c http.c models.c tasks.c tools.c fake/*.c -o "$work/test"
      "$work/test"
    done ;;
  imports)
    mkdir -p "$work/wit/deps/agent"
    cp ../sdk-rust/wit/wasi.wit "$work/wit/"
    cp ../wit/agent.wit "$work/wit/deps/agent/"
    printf '%s\n' 'package caxton:sdk;' 'world c-imports {' 'include wasi-imports;' \
      'import caxton:agent/'{authority,calls,timers,topics,http,models,parts,tasks}'@0.1.0;' '}' >"$work/wit/c.wit"
    wasm-tools component embed "$work/wit" --world c-imports --only-custom -o "$work/type.wasm"
    printf '%s\n' '.section ".custom_section.component-type:caxton-sdk","",@' '.incbin "type.wasm"' >"$work/imports.s"
    (cd "$work" && clang-19 --target=wasm32-wasi -c imports.s -o imports.o)
    cp "$work/imports.o" . ;;
  *) sed -n '2,5s/^# \{0,1\}//p' "$0"; exit 2 ;;
esac
