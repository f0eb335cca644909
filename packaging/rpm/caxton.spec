# packaging/release defines the macros that start with `caxton_`, and prepares the files.

# The binary is packaged as it was built, with its link to caxton.debug.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

Name: caxton
Version: %{caxton_version}
Release: 1
Summary: %{caxton_summary}
Recommends: ca-certificates
License: Apache-2.0 AND Apache-2.0 WITH LLVM-exception AND BSD-2-Clause AND BSD-3-Clause AND ISC AND MIT AND Python-2.0 AND Unicode-3.0 AND Zlib
URL: %{caxton_url}
Packager: %{caxton_maintainer}

%description
%{caxton_description}

%install
cp -a %{caxton_files}/. %{buildroot}

%post
%include %{caxton_functions}
if [ "$1" -eq 1 ]; then create_data_key; fi
adapt_unit
reload_systemd
# A running node starts its binary for each compilation, so both must have the same version.
if [ "$1" -gt 1 ] && systemd_runs; then systemctl try-restart caxton.service || true; fi

%preun
%include %{caxton_functions}
if [ "$1" -eq 0 ]; then
    if systemd_runs; then systemctl stop caxton.service || true; fi
    systemctl --no-reload --quiet disable caxton.service 2>/dev/null || true
    remove_drop_in
fi

%postun
%include %{caxton_functions}
reload_systemd

%files
%dir /etc/caxton
%config(noreplace) /etc/caxton/node.yaml
/usr/bin/caxton
/usr/lib/systemd/system/caxton.service
/usr/lib/systemd/system/caxton-agent@.service
/usr/share/caxton
%dir /usr/share/licenses
%dir /usr/share/licenses/caxton
%license /usr/share/licenses/caxton/*
%doc /usr/share/man/man1/*
%dir /usr/share/bash-completion
%dir /usr/share/bash-completion/completions
/usr/share/bash-completion/completions/caxton
/usr/share/fish
/usr/share/zsh

%changelog
* %{caxton_date} %{caxton_maintainer} - %{version}-1
- Release %{version}
