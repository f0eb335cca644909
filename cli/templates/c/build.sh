#!/bin/sh
# Builds {{name}}.wasm. The node converts it to a component during the deployment.
#
#   build.sh         build
#   build.sh test    run test.c with a fake node, under the address sanitizer
set -eu
cd "$(dirname "$0")"

if [ "${1:-}" = test ]; then
  command -v "${CC:-cc}" >/dev/null || { echo "build.sh: ${CC:-cc} is missing. Run: apt-get install gcc" >&2; exit 1; }
  mkdir -p build
  "${CC:-cc}" -std=c11 -g -Wall -Wextra -Werror=format-security -fsanitize=address,undefined -fno-sanitize-recover=all \
    test.c handler.c sdk/caxton.c sdk/databases.c sdk/http.c sdk/models.c sdk/tasks.c sdk/tools.c sdk/fake/*.c -o build/test
  exec build/test
fi

libc=/usr/lib/wasm32-wasi
builtins=/usr/lib/llvm-19/lib/clang/19/lib/wasi/libclang_rt.builtins-wasm32.a
for needed in "$libc/crt1-reactor.o" "$builtins" /usr/bin/clang-19 /usr/bin/wasm-ld-19; do
  if [ ! -e "$needed" ]; then
    echo "build.sh: $needed is missing. Run: apt-get install clang-19 lld-19 wasi-libc libclang-rt-19-dev-wasm32" >&2
    exit 1
  fi
done
# The stack comes first in memory: one that runs over traps instead of overwriting data. The names of functions stay in
# the program, so that the agent's log can name where it trapped.
clang-19 --target=wasm32-wasi --sysroot=/usr -isystem /usr/include/wasm32-wasi -L"$libc" -std=c11 -Os \
  -Wall -Wextra -Werror=format-security -mexec-model=reactor -nostdlib "$libc/crt1-reactor.o" handler.c \
  sdk/*.c sdk/imports.o sdk/bindings/agent.c sdk/bindings/agent_component_type.o \
  -lc-printscan-long-double -lc "$builtins" -Wl,--strip-debug,--stack-first -o "{{name}}.wasm"
