# The installation scripts of the deb and of the rpm start with these functions.
# shellcheck shell=sh

DROP_INS=/usr/lib/systemd/system/caxton.service.d
DROP_IN=$DROP_INS/before-253.conf

systemd_runs() { [ -d /run/systemd/system ]; }

remove_drop_in() {
    rm -f "$DROP_IN"
    if [ -d "$DROP_INS" ]; then rmdir --ignore-fail-on-non-empty "$DROP_INS"; fi
}

# The drop-in works with every version, so it is also chosen if systemd is not installed yet.
adapt_unit() {
    version=$(systemctl --version 2>/dev/null | sed -n '1s/^systemd \([0-9]*\).*/\1/p')
    if [ "${version:-0}" -ge 253 ]; then
        remove_drop_in
    else
        mkdir -p "$DROP_INS"
        ln -sf ../../../../share/caxton/before-253.conf "$DROP_IN"
    fi
}

reload_systemd() {
    if systemd_runs; then systemctl daemon-reload || true; fi
}
