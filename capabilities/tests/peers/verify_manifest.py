"""An independent verifier of signed manifests, written from docs/internals/formats/manifest.md with PyCA `cryptography`.

    verify_manifest.py FOLDER      the folder of the vectors, capabilities/tests/vectors

Each vector must give its expected result, each valid manifest must decode to the vector's fields, and for each
change the same widening must be reported. Points, texts and rights are decoded by the verifier of tokens.
"""

import hashlib
import json
import pathlib
import re
import sys

sys.dont_write_bytecode = True

from verify_token import (DOMAIN, ED, NAME, PQ, No, Reader, decode64, ed25519_holds, includes, key_id, malformed,
                          ml_dsa_holds)

WORD = b"caxton-manifest-v1 "
LIMIT = re.compile(r"[a-z0-9_]{1,64}")
IMPORT = re.compile(r"[a-zA-Z0-9:/@.+_-]{1,128}")
PROTOCOL = re.compile(r"[a-z0-9-]{1,64}")
VARIABLE = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]{0,63}")


def ascending(all):
    malformed(all == sorted(set(all)))
    return all


def texts(reader, most, grammar):
    count = reader.number(1)
    malformed(count <= most)
    return ascending([reader.text(grammar) for _ in range(count)])


def limits(reader):
    count = reader.number(1)
    malformed(count <= 64)
    all = [(reader.text(LIMIT), reader.number(8)) for _ in range(count)]
    ascending([name for name, _ in all])
    malformed(len(dict(all)) == count)
    return dict(all)


def environment(reader, least):
    count = reader.number(1)
    malformed(least <= count <= 64)
    all = [(reader.text(VARIABLE), reader.take(32).hex()) for _ in range(count)]
    ascending([name for name, _ in all])
    return dict(all)


def entities(reader):
    most, idle, expire = (reader.number(8) for _ in range(3))
    day = 86_400_000
    malformed(1 <= most <= 10**9 and 1 <= idle <= day and (expire == 0 or 1000 <= expire <= 3650 * day))
    return {"max": most, "idle_after_ms": idle, "expire_after_ms": expire or None}


def rights(reader):
    count = reader.number(1)
    malformed(count <= 32)
    all, raws = [], []
    for _ in range(count):
        begin = reader.at
        all.append(reader.right())
        raws.append(reader.raw[begin:reader.at])
    ascending(raws)
    return all


def read(raw):
    """The key, the contents, the signed bytes and both signatures."""
    malformed(len(raw) <= 40960)
    reader = Reader(raw)
    magic = reader.take(4)
    malformed(magic in (b"CXM\x01", b"CXM\x02", b"CXM\x03", b"CXM\x04"))
    key = "key_" + reader.take(32).hex()
    named = reader.number(1)
    malformed(named <= 1)
    said = {"trust_domain": reader.text(DOMAIN) if named else None, "address": reader.address(),
            "program": reader.take(32).hex(), "number": reader.number(8), "signed_at": reader.moment(),
            "limits": limits(reader), "imports": texts(reader, 64, IMPORT), "protocols": texts(reader, 16, PROTOCOL),
            "services": texts(reader, 64, NAME), "rights": rights(reader)}
    version = magic[3]
    said["environment"] = environment(reader, 1 if version == 2 else 0) if version > 1 else {}
    has_triggers = version == 3
    if version == 4:
        said["entities"], has_triggers = entities(reader), reader.number(1)
        malformed(has_triggers <= 1)
    if has_triggers:
        said["triggers"] = reader.take(32).hex()
    malformed(said["number"] >= 1)
    body = raw[4:reader.at]
    signatures = reader.take(ED), reader.take(PQ)
    reader.end()
    return key, said, body, signatures


def verify(raw, setting):
    key, said, body, (classical, quantum) = read(raw)
    if said["trust_domain"] not in (None, setting["trust_domain"]):
        raise No("refused: trust-domain")
    known = {one["id"]: one["key"] for one in setting["deployers"]}
    if key not in known:
        raise No("refused: unknown-deployer")
    public = decode64("cxi1.", known[key])
    assert len(public) == 32 + 1952 and key_id(b"issuer", public) == key
    message = WORD + b"deploy\0" + body
    if not ed25519_holds(public[:32], classical, message) or not ml_dsa_holds(public[32:], quantum, message):
        raise No("refused: signature")
    return key, said, hashlib.sha256(WORD + b"digest\0" + body).hexdigest()


def hold(said, asked):
    """Checks that a deployment matches the signed manifest."""
    tests = [("tenant", said["address"].split("/")[0] == asked["address"].split("/")[0]),
             ("name", said["address"] == asked["address"])]
    tests += [(name, said[name] == asked[name]) for name in ("program", "limits", "protocols", "services",
                                                              "environment")]
    tests += [(name, said.get(name) == asked.get(name)) for name in ("triggers", "entities")]
    tests += [("imports", set(asked["imports"]) <= set(said["imports"]))]
    for name, ok in tests:
        if not ok:
            raise No("altered: " + name)


def verdict(setting, vector):
    try:
        key, said, digest = verify(decode64("cxm1.", vector["manifest"]), setting)
        if "deployment" in vector:
            hold(said, vector["deployment"])
        elif (key, said, digest) != (vector["key"], vector["says"], vector["digest"]):
            return "read otherwise"
    except No as no:
        return str(no)
    return "accepted"


def wider(old, new, defaults):
    """All widened fields, in the wording of the page."""
    all = []
    if old["address"] != new["address"]:
        all.append(f"another address: `{new['address']}`, was `{old['address']}`")
    before, after = old["trust_domain"], new["trust_domain"]
    if before is not None and after != before:
        all.append(f"every trust domain, was only `{before}`" if after is None
                   else f"another trust domain: `{after}`, was `{before}`")
    for name in sorted(set(old["limits"]) | set(new["limits"])):
        was, to = old["limits"].get(name, defaults.get(name)), new["limits"].get(name)
        if to is None:
            all.append(f"a limit that is no longer set: `{name}` was {was}")
        elif was is None:
            all.append(f"a limit that was not set: `{name}` is {to}")
        elif to > was:
            all.append(f"a higher limit: `{name}` is {to}, was {was}")
    all += [f"a new import: `{one}`" for one in new["imports"] if one not in old["imports"]]
    all += [f"a protocol that is no longer enforced: `{one}`" for one in old["protocols"]
            if one not in new["protocols"]]
    all += [f"a new service: `{one}`" for one in new["services"] if one not in old["services"]]
    all += [f"a new right: `{one}`" for one in new["rights"]
            if not any(includes(given, one) for given in old["rights"])]
    return all


def main():
    setting = json.loads((pathlib.Path(sys.argv[1]) / "manifests.json").read_text())
    for vector in setting["vectors"]:
        got = verdict(setting, vector)
        if got != vector["expect"]:
            sys.exit(f"WRONG: {vector['name']}: expected {vector['expect']}, got {got}")
        print(f"python (manifests): {vector['name']}: {got}")
    for change in setting["changes"]:
        old, new = change["old"], change["new"]
        got = wider(old, new, change["defaults"]), new["number"] <= old["number"] and old != new
        if got != (change["wider"], change["downgrade"]):
            sys.exit(f"WRONG: {change['name']}: expected {change['wider']}, {change['downgrade']}, got {got}")
        print(f"python (manifests): {change['name']}: {len(got[0])} wider")
    if len(setting["vectors"]) < 60 or len(setting["changes"]) < 10:
        sys.exit("WRONG: too few vectors")


main()
