#!/usr/bin/env bash
# Checks SDKs and templates, one or all languages at the same time. For each: runs the tests of the SDK, creates a
# project with `caxton agent new`, runs its tests, builds it, deploys it to a running node and checks its answer. Then
# the same project with a program of check/, which asks the node for the time, random numbers and a variable, and fails
# with a text. It also migrates its keys and uses calls, timers, topics and parts; except in Rust, whose tasks
# demo:script covers, also tasks.
#
#   check.sh BINARY [LANG...]     rust, c, js, python; all without a language
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
binary=$(realpath "${1:?the caxton binary}")
shift
cache=${CAXTON_GUEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/caxton-guests}

# shellcheck source=.ci/node
source "$root/.ci/node"

# The compilers that sandbox/demos/build.sh fetched.
python_env=$(find "$cache" -maxdepth 1 -name 'python-*' | head -n1)
npm_modules=$(find "$cache" -maxdepth 2 -path '*/npm-jco-*/node_modules' | head -n1)

export PYTHONDONTWRITEBYTECODE=1

fail() { echo "$*" >&2; return 1; }

# Tests the SDK and prepares the project. All Rust code shares two folders, one for tests and one for programs, the
# compiler, and the versions of the demos' libraries, so that each library is compiled once.
prepare() {
    local lang=$1 project=$2
    case $lang in
        rust)
            (cd "$root/sandbox/sdk-rust" \
                && CARGO_TARGET_DIR="$cache/target-native" cargo test --quiet --locked --features authority,calls,databases,tasks,wasi)
            cp "$root/rust-toolchain.toml" "$project/"
            mkdir "$project/.cargo"
            "$root/sandbox/demos/build.sh" --cargo-config >"$project/.cargo/config.toml" ;;
        c) "$root/sandbox/sdk-c/build.sh" test ;;
        js)
            (cd "$root/sandbox/sdk-js" && node --test)
            # As `npm install` does it, but with the compiler from the cache: Node.js also searches the folders above.
            ln -sfn "$npm_modules" "$home/node_modules"
            mkdir "$project/node_modules"
            ln -s ../sdk "$project/node_modules/caxton"
            mkdir "$project/node_modules/deferred"
            printf '%s\n' 'export async function later() { await null; return "later"; }' 'export const soon = async (value) => value;' \
                >"$project/node_modules/deferred/index.js" ;;
        python)
            "$python_env/bin/python" -c 'import pytest' 2>/dev/null || "$python_env/bin/pip" install --quiet pytest
            (cd "$root/sandbox/sdk-python" && "$python_env/bin/python" -m pytest --quiet -p no:cacheprovider)
            ln -s "$python_env" "$project/.venv" ;;
    esac
}

test_project() {
    case $1 in
        rust) CARGO_TARGET_DIR="$cache/target-native" cargo test --quiet ;;
        c) ./build.sh test ;;
        js) node --test ;;
        python) .venv/bin/python -m pytest --quiet -p no:cacheprovider ;;
    esac
}

# ask NAME TEXT [OPTION...]: the answer of an agent.
ask() { caxton message send --quiet --to "$1" --content "$2" --wait --timeout 60s "${@:3}"; }

# With `--grant`, because the second program imports more than the first.
deploy() {
    (cd "$1" && CARGO_TARGET_DIR="$cache/target" ./build.sh && caxton agent deploy --quiet --no-build --grant)
}

# place FILE TEXT: `FILE:LINE` of the only line with this text in a program of check/.
place() { echo "$1:$(grep -nF "$2" "$here/check/$1" | cut -d: -f1)"; }

# check_random NAME TEXT: the first answers of two instances differ.
check_random() {
    local first second
    first=$(ask "$1" "$2")
    caxton agent stop --quiet "$1"
    caxton agent start --quiet "$1"
    second=$(ask "$1" "$2")
    [[ -n $first && $first != "$second" ]] || fail "the random numbers of two instances are \`$first\` and \`$second\`"
}

# check_promises NAME: the jobs of a package's promise run before the reaction ends, and a forgotten rejection fails it.
check_promises() {
    [[ $(ask "$1" async) == 'later' ]] || fail "a promise did not work"
    if ask "$1" forget >/dev/null; then fail "the agent answered although a promise was rejected"; fi
    caxton agent logs "$1" | grep -F "NoPrice: no price of ink at $(place agent.js 'throw new')" >/dev/null \
        || fail "the rejection was not logged"
}

# check_calls NAME LANG: calls, a timer, a topic, parts, and the migration of the key that the first program wrote.
check_calls() {
    local answer end=$((SECONDS + 30)) events="format:1:second-step:1 timer:near:rang topic:news-$2:read"
    answer=$(ask "$1" calls)
    [[ $answer == 'ping unknown-receiver cycle' ]] || fail "the results of the calls are \`$answer\`"
    [[ $(ask "$1" timers) == ok ]] || fail "a timer was not listed or not cancelled"
    answer=$(caxton message send --quiet --to "$1" --content publish --stream --timeout 60s)
    [[ $answer == *one*two*three* ]] || fail "the parts are \`$answer\`"
    until answer=$(ask "$1" events) && [[ $answer == "$events" ]]; do
        ((SECONDS < end)) || fail "the events are \`$answer\`"
        sleep 0.1
    done
}

# check_countdown NAME: timers send the parts and the reply for an earlier request.
check_countdown() {
    local answer
    answer=$(caxton message send --quiet --to "$1" --content countdown --stream --timeout 60s)
    [[ $answer == 210 ]] || fail "the countdown is \`$answer\`"
}

# check_tasks NAME: a run makes two calls in parallel, sleeps, and leaves memory until its promise is resolved.
check_tasks() {
    local run answer
    run=$(caxton message send --quiet --to "$1" --content tasks --jq .message)
    caxton run wait --quiet "$run" --until waiting --timeout 60s
    caxton run resolve --quiet "$run" paid --content three
    answer=$(caxton run wait --quiet "$run" --timeout 60s)
    [[ $answer == 'one two three unknown-receiver '*/promises/* ]] || fail "the results of the tasks are \`$answer\`"
}

# check_node NAME TEXT...: the texts are parts of the failure in the agent's log.
check_node() {
    local name=$1 off text
    check_random "$name" random
    off=$(($(date +%s) - $(ask "$name" time)))
    ((off >= -1 && off <= 60)) || fail "the clock is $off s slow"
    [[ $(ask "$name" variable) == hello ]] || fail "the environment variable is missing"
    [[ $(ask "$name" book) == 12 ]] || fail "no price"
    # A durable message would be tried four times, and log its failure each time.
    if ask "$name" pen --delivery at-most-once >/dev/null; then fail "the agent answered although it failed"; fi
    caxton agent logs "$name" >"$home/$name.log"
    for text in "${@:2}"; do
        grep -qF "$text" "$home/$name.log" || { cat "$home/$name.log" >&2; fail "the log does not contain: $text"; }
    done
}

check() {
    local lang=$1 name="new-$1" project="$home/new-$1" answer
    (cd "$home" && caxton agent new --quiet --lang "$lang" "$name")
    prepare "$lang" "$project"
    (cd "$project" && test_project "$lang")
    deploy "$project"
    answer=$(ask "$name" hello)
    [[ $answer == "$name heard: hello" ]] || fail "the answer is \`$answer\`"
    if [[ $lang == c ]] && grep -q wasi_snapshot_preview1 "$project/$name.wasm"; then
        fail "a program that does not print imports WASI"
    fi
    printf '\n[environment]\nGREETING = "hello"\n' >>"$project/caxton.toml"
    case $lang in
        rust) cp "$here/check/lib.rs" "$project/src/" ;;
        c) cp "$here/check/handler.c" "$project/" ;;
        js) cp "$here/check/agent.js" "$project/" ;;
        python) cp "$here/check/app.py" "$project/" ;;
    esac
    deploy "$project"
    case $lang in
        rust) check_node "$name" "src/$(place lib.rs 'no such price')" 'no such price' ;;
        c) check_node "$name" price_of caxton_handle 'looking for book' 'looking for pen' ;;
        js) check_node "$name" "NoPrice: no price of pen at $(place agent.js 'throw new') in priceOf" ;;
        python) check_node "$name" "KeyError: 'pen' at $(place app.py '[item]') in price_of" ;;
    esac
    # The exception and its place are one line, without a panic of the language's runtime.
    case $lang in
        js | python)
            [[ $(grep -c ' error ' "$home/$name.log") == 1 ]] \
                || { cat "$home/$name.log" >&2; fail "the log has more than one error"; }
            [[ $(ask "$name" library) == ok ]] || fail "the standard library does not work" ;;
    esac
    check_calls "$name" "$lang"
    [[ $lang == rust ]] || check_tasks "$name"
    case $lang in
        js) check_countdown "$name"; check_promises "$name" ;;
        python) check_random "$name" generator ;;
    esac
}

langs=("$@")
((${#langs[@]})) || langs=(rust c js python)
start_node --ephemeral
caxton agent deploy --quiet demo:echo
jobs=()
for lang in "${langs[@]}"; do
    # In a shell of its own, because `set -e` does not end a function that is called in a condition.
    (trap - EXIT; begun=$SECONDS; check "$lang"; echo "$((SECONDS - begun)) s") >"$home/$lang.out" 2>&1 &
    jobs+=("$!")
done
failed=0
for at in "${!langs[@]}"; do
    if wait "${jobs[at]}"; then echo "${langs[at]}: tested, built, deployed and asked ($(tail -n1 "$home/${langs[at]}.out"))"
    else failed=1; echo "${langs[at]}: FAILED"; cat "$home/${langs[at]}.out"; fi
done
exit "$failed"
