"""Runs every scenario of the conformance suite for one role, and compares the results with not-applicable.toml.

    conformance.py server URL
    conformance.py client

A scenario runs once in each revision that it belongs to. The suite's own list of expected failures is not used: it has no
reasons, and accepts a scenario in which no check ran.
"""

import collections
import json
import re
import shlex
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

HERE = Path(__file__).parent
REVISIONS = ["2026-07-28", "2025-11-25"]
# The scenarios of extensions and of earlier revisions.
OTHER = "other"
# Validates all messages of a scenario. It makes no scenario pass, and its failure is never expected.
WIRE = "wire-schema-valid"


def list_scenarios(role):
    """The scenarios of each revision."""
    listed = subprocess.run(["conformance", "list", f"--{role}"], check=True, capture_output=True, text=True).stdout
    scenarios = {revision: [] for revision in [*REVISIONS, OTHER]}
    for name, tags in re.findall(r"^  - (\S+) \[(.*)\]$", listed, re.MULTILINE):
        for revision in [revision for revision in REVISIONS if revision in tags] or [OTHER]:
            scenarios[revision].append(name)
    return scenarios


def run_suite(role, revision, folder):
    """The folder with the results of each scenario, and the suite's output."""
    if role == "server":
        options = ["--url", sys.argv[2]]
    else:
        # The suite starts all drivers at once. They take turns, and the timeout includes the wait.
        driver = shlex.join(["flock", str(folder), sys.executable, "-S", str(HERE / "driver.py")])
        options = ["--command", driver, "--timeout", "300000"]
    if revision != OTHER:
        options += ["--spec-version", revision]
    # Expected failures make its exit status useless.
    ran = subprocess.run(
        ["conformance", role, "--suite", "all", "--output-dir", folder, *options],
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
    )
    results = {}
    for path in folder.rglob("checks.json"):
        name = re.sub(r"-\d{4}-\d\d-\d\dT[\d-]+Z$", "", str(path.parent.relative_to(folder)))
        results[name.removeprefix("server-") if role == "server" else name] = path.parent
    return results, ran.stdout


def judge(result, entry):
    """The outcome of one run of a scenario, and its problems. `entry` is from not-applicable.toml, or empty."""
    checks = json.loads((result / "checks.json").read_text())
    failures = [check for check in checks if check["status"] in ("FAILURE", "WARNING")]
    has_passed_checks = any(check["status"] == "SUCCESS" and check["id"] != WIRE for check in checks)
    is_excluded = bool(entry) and "checks" not in entry
    expected = set(entry.get("checks", []))
    problems = [
        f"{check['id']}: {check.get('errorMessage') or check.get('details')}"
        for check in failures
        if check["id"] == WIRE or not (is_excluded or check["id"] in expected)
    ]
    if is_excluded:
        if has_passed_checks and not failures and not entry.get("passes_trivially"):
            problems.append("the scenario passes: remove it from not-applicable.toml")
        return ("failed" if problems else "not applicable"), problems
    for stale in expected - {check["id"] for check in failures}:
        problems.append(f"{stale} does not fail: remove it from not-applicable.toml")
    if not has_passed_checks:
        problems.append("no check has passed")
    # The checks cover only the node's requests. The driver writes to this file if a command fails.
    errors = result / "stderr.txt"
    if errors.exists() and errors.read_text().strip():
        problems.append(f"the driver has failed: {errors.read_text()}")
    return ("failed" if problems else "passed in part" if expected else "passed"), problems


def main():
    role = sys.argv[1]
    table = tomllib.loads((HERE / "not-applicable.toml").read_text())[role]
    scenarios = list_scenarios(role)
    unknown = {name for entry in table for name in entry["scenarios"]}.difference(*scenarios.values())
    if unknown:
        sys.exit(f"not-applicable.toml names unknown scenarios: {', '.join(sorted(unknown))}")
    has_failed = False
    for revision, names in scenarios.items():
        entries = {name: entry for entry in table if entry.get("revision", revision) == revision for name in entry["scenarios"]}
        outcomes = collections.defaultdict(list)
        with tempfile.TemporaryDirectory() as folder:
            results, output = run_suite(role, revision, Path(folder))
            if missing := set(names) - set(results):
                sys.exit(f"{output}\nthe suite has not run: {', '.join(sorted(missing))}")
            for name in names:
                outcome, problems = judge(results[name], entries.get(name, {}))
                outcomes[outcome].append(name)
                for problem in problems:
                    print(f"FAILED: {role} {revision} {name}: {problem}")
        counts = [f"{len(outcomes[outcome])} {outcome}" for outcome in ("passed", "passed in part", "not applicable", "failed")]
        print(f"{role}, {revision}: {', '.join(counts)}")
        for outcome in ("passed", "passed in part"):
            if outcomes[outcome]:
                print(f"  {outcome}: {' '.join(outcomes[outcome])}")
        has_failed |= bool(outcomes["failed"])
    sys.exit(has_failed)


main()
