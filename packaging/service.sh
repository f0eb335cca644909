# The installation scripts of the deb and of the rpm start with these functions.
# shellcheck shell=sh

DROP_INS=/usr/lib/systemd/system/caxton.service.d
DROP_IN=$DROP_INS/before-253.conf
DATA_KEY=/etc/caxton/data.key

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

# For a first installation. Existing data is left as it is, because encryption cannot be turned off again.
create_data_key() {
    if [ -e "$DATA_KEY" ] || [ -e /var/lib/caxton ] || [ -e /var/lib/private/caxton ]; then return; fi
    (umask 077; od -An -N32 -v -tx1 /dev/urandom | tr -d ' \n' >"$DATA_KEY.new")
    sync "$DATA_KEY.new"
    mv "$DATA_KEY.new" "$DATA_KEY"
    echo "The service encrypts its data with $DATA_KEY. Keep a copy elsewhere."
}

reload_systemd() {
    if systemd_runs; then systemctl daemon-reload || true; fi
}
