# Functions of `erlang-tls`, `etcd` and `redis`, which source this file. Each prints rows with the columns of docs/internals/performance.md.

# need TOOL…: ends the script if one is missing.
need() {
    local tool
    for tool in "$@"; do
        command -v "$tool" >/dev/null || { echo "$tool is missing" >&2; exit 1; }
    done
}

# seconds ARGUMENT: ends the script unless it is a whole number from 1.
seconds() {
    [[ $1 =~ ^[1-9][0-9]*$ ]] || { echo "SECONDS must be a whole number from 1, not \`$1\`" >&2; exit 2; }
}

header() {
    echo "| what | p50 | p99 | reference, same run | ratio |"
    echo "|---|---|---|---|---|"
}

# row WHAT UNIT P50 P99 [REFERENCE VALUE]: the unit follows each value as it is; an empty P99 stays empty.
row() {
    awk -v what="$1" -v unit="$2" -v p50="$3" -v p99="$4" -v reference="${5:-}" -v value="${6:-0}" '
        function shown(number) { return sprintf(number < 10 ? "%.2f" : number < 100 ? "%.1f" : "%.0f", number) unit }
        BEGIN {
            printf "| %s | %s |%s ", what, shown(p50), p99 == "" ? "" : " " shown(p99)
            if (value > 0) printf "| %s: %s | %.2f |\n", shown(value), reference, p50 / value
            else print "| | |"
        }'
}

# free_ports COUNT: unused ports of the loopback interface, in one line.
free_ports() {
    python3 -c 'import socket, sys
sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(int(sys.argv[1]))]
print(*(socket.getsockname()[1] for socket in sockets))' "$1"
}

# flushes FOLDER SECONDS: how many times a second a page is written and flushed there.
flushes() {
    python3 -c 'import os, sys, time
file = os.open(sys.argv[1] + "/flushes", os.O_RDWR | os.O_CREAT, 0o600)
os.write(file, bytes(4096))
os.fsync(file)
count, begun = 0, time.monotonic()
while time.monotonic() < begun + float(sys.argv[2]):
    os.pwrite(file, b"x" * 4096, 0)
    os.fdatasync(file)
    count += 1
print(count / (time.monotonic() - begun))' "$1" "$2"
}

# used PID: CPU time of all threads of a process, in nanoseconds.
used() { cat /proc/"$1"/task/*/schedstat 2>/dev/null | awk '{ sum += $1 } END { printf "%.0f\n", sum }'; }

# idle WHAT PID SECONDS: the share of a core that a process without work uses, after a second to settle.
idle() {
    local before after begun ended
    sleep 1
    begun=${EPOCHREALTIME/[.,]/} before=$(used "$2")
    sleep "$3"
    after=$(used "$2") ended=${EPOCHREALTIME/[.,]/}
    row "$1" " % of a core" "$(awk "BEGIN { print ($after - $before) / ($ended - $begun) / 10 }")" ""
}
