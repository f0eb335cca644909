"""A key management service on loopback: kms.py KIND FOLDER

Writes FOLDER/credentials, prints its URL and the name of a symmetric key, and ends with its standard input. While FOLDER/down
exists it answers 503. Google creates FOLDER/sought when the state of a key is read, which FOLDER/destroyed changes.

aws          moto, which has no ML-DSA. botocore checks the signature and the parameters of each request.
aws-ml-dsa   the same, with ML-DSA keys as the API reference of AWS KMS describes them.
google       Cloud KMS, as its REST reference describes it: Google has no emulator. Only software keys have ML-DSA.
             Its STS takes `token-of-the-pod`. Each token that it issues is a line of FOLDER/exchanges.
"""

import base64
import json
import logging
import os
import re
import sys
import threading
import time
from pathlib import Path

from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, mldsa, padding, rsa, utils
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from werkzeug.serving import make_server
from werkzeug.test import Client
from werkzeug.wrappers import Request, Response

KIND, FOLDER = sys.argv[1], Path(sys.argv[2])
SPKI = serialization.PublicFormat.SubjectPublicKeyInfo
KEYS = {}


def text(value):
    return base64.b64encode(value).decode()


def answer(body, status=200):
    return Response(json.dumps(body), status, content_type="application/json")


def save_credentials(content):
    with open(os.open(FOLDER / "credentials", os.O_WRONLY | os.O_CREAT, 0o600), "w") as file:
        file.write(content)


def aws():
    os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_ACCESS_KEY_ID="none", AWS_SECRET_ACCESS_KEY="none")
    import botocore.session
    from botocore.auth import SigV4Auth
    from botocore.awsrequest import AWSRequest
    from botocore.credentials import Credentials
    from botocore.validate import ParamValidator
    from moto.moto_server.werkzeug_app import create_backend_app

    credentials = Credentials("AKIDTESTS", "secret/of+tests", "session-of-tests")
    save_credentials(
        f"[default]\r\naws_access_key_id = {credentials.access_key}\r\naws_secret_access_key = {credentials.secret_key}\r\n"
        f"aws_session_token = {credentials.token}\r\n"
    )
    model, moto = botocore.session.get_session().get_service_model("kms"), create_backend_app("kms")
    one_at_a_time = threading.Lock()

    def forward(action, body):
        scope = "AWS4-HMAC-SHA256 Credential=AKIDTESTS/20270101/eu-central-1/kms/aws4_request"
        headers = {"X-Amz-Target": f"TrentService.{action}", "Content-Type": "application/x-amz-json-1.1", "Authorization": scope}
        with one_at_a_time:
            return Client(moto).post("/", data=json.dumps(body), headers=headers)

    def is_signed(request):
        found = re.search(r"SignedHeaders=(\S+), Signature=(\w+)$", request.headers.get("Authorization", ""))
        headers = {name: request.headers[name] for name in found[1].split(";")}
        same = AWSRequest("POST", request.url, headers, request.get_data())
        same.context["timestamp"] = headers["x-amz-date"]
        signer = SigV4Auth(credentials, "kms", "eu-central-1")
        expected = signer.signature(signer.string_to_sign(same, signer.canonical_request(same)), same)
        return found[2] == expected and headers.get("x-amz-security-token") == credentials.token

    def serve(request):
        if not is_signed(request):
            return answer({"__type": "InvalidSignatureException", "message": "The signature does not match."}, 400)
        action, body = request.headers["X-Amz-Target"].split(".")[1], json.loads(request.get_data())
        shape = model.operation_model(action).input_shape
        report = ParamValidator().validate(body, shape)
        assert not report.has_errors(), report.generate_report()
        for name, value in body.items():
            assert value in (getattr(shape.members[name], "enum", None) or [value]), (name, value)
        # Eventual consistency: the first request for a new key does not find it.
        if body.get("KeyId", kek) not in propagated:
            propagated.add(body["KeyId"])
            return answer({"__type": "NotFoundException", "message": "No such key yet."}, 400)
        message, key = base64.b64decode(body.get("Message", "")), KEYS.get(body.get("KeyId"))
        assert len(message) <= 4096
        if KIND == "aws-ml-dsa" and body.get("KeySpec") == "ML_DSA_87":
            arn = f"arn:aws:kms:eu-central-1:123456789012:key/{os.urandom(16).hex()}"
            KEYS[arn] = mldsa.MLDSA87PrivateKey.generate()
            return answer({"KeyMetadata": {"Arn": arn}})
        if key and action == "GetPublicKey":
            return answer({"PublicKey": text(key.public_key().public_bytes(serialization.Encoding.DER, SPKI))})
        if key and action == "Sign":
            assert body["SigningAlgorithm"] == "ML_DSA_SHAKE_256"
            return answer({"Signature": text({"RAW": key.sign, "EXTERNAL_MU": key.sign_mu}[body["MessageType"]](message))})
        forwarded = forward(action, body)
        return Response(forwarded.data, forwarded.status_code)

    kek = json.loads(forward("CreateKey", {}).data)["KeyMetadata"]["Arn"]
    propagated = {kek}
    return serve, kek


def google():
    ring, email = "projects/acme/locations/europe-west3/keyRings/caxton", "caxton@acme.example"
    account = rsa.generate_private_key(65537, 2048)
    pem = account.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    save_credentials(json.dumps({"type": "service_account", "private_key_id": "1", "private_key": pem.decode(), "client_email": email}))
    generate = {
        ("ASYMMETRIC_SIGN", "PQ_SIGN_ML_DSA_87_EXTERNAL_MU"): mldsa.MLDSA87PrivateKey.generate,
        ("ASYMMETRIC_SIGN", "EC_SIGN_P384_SHA384"): lambda: ec.generate_private_key(ec.SECP384R1()),
        ("ENCRYPT_DECRYPT", "GOOGLE_SYMMETRIC_ENCRYPTION"): lambda: AESGCM(os.urandom(32)),
    }
    KEYS[f"{ring}/cryptoKeys/kek"], pending = AESGCM(os.urandom(32)), set()

    def error(code, status):
        return answer({"error": {"code": code, "status": status, "message": "Refused by the mock."}}, code)

    def is_signed(request):
        try:
            head, claims, signature = request.headers["Authorization"].removeprefix("Bearer ").split(".")
            account.public_key().verify(base64.urlsafe_b64decode(signature + "=="), f"{head}.{claims}".encode(), padding.PKCS1v15(), hashes.SHA256())
        except (ValueError, InvalidSignature):
            return False
        claims = json.loads(base64.urlsafe_b64decode(claims + "=="))
        is_current = claims["iat"] <= time.time() < claims["exp"] <= claims["iat"] + 3600
        return is_current and (claims["iss"], claims["sub"], claims["aud"]) == (email, email, "https://cloudkms.googleapis.com/")

    issued, base = {}, "urn:ietf:params:oauth:"

    def issue(kind):
        token = os.urandom(16).hex()
        issued[f"Bearer {token}"] = kind
        with open(FOLDER / "exchanges", "a") as log:
            print(kind, file=log)
        return token

    def exchange(form):
        assert (form["grant_type"], form["audience"]) == (f"{base}grant-type:token-exchange", "//pool")
        assert (form["requested_token_type"], form["subject_token_type"]) == (f"{base}token-type:access_token", f"{base}token-type:jwt")
        assert form["scope"] == "https://www.googleapis.com/auth/cloud-platform"
        if form["subject_token"] != "token-of-the-pod":
            return answer({"error": "invalid_grant", "error_description": f"Unable to parse {form['subject_token']}."}, 400)
        return answer({"access_token": issue("federated"), "token_type": "Bearer", "expires_in": 3599})

    def serve(request):
        kind = issued.get(request.headers.get("Authorization"))
        if request.path == "/v1/token":
            return exchange(request.form)
        if request.path.endswith(":generateAccessToken"):
            assert (kind, request.json["lifetime"]) == ("federated", "3600s")
            return answer({"accessToken": issue("impersonated")})
        if not kind and not is_signed(request):
            return error(401, "UNAUTHENTICATED")
        path, body = request.path.removeprefix("/v1/"), json.loads(request.get_data() or "{}")
        if path == ring:
            return error(403, "PERMISSION_DENIED")
        if path == f"{ring}/cryptoKeys":
            assert re.fullmatch(r"[\w-]{1,63}", request.args["cryptoKeyId"])
            is_in_hsm = {"HSM": True, "SOFTWARE": False}[body["versionTemplate"]["protectionLevel"]]
            if is_in_hsm and body["versionTemplate"]["algorithm"].startswith("PQ_"):
                return error(400, "INVALID_ARGUMENT")
            name = f"{path}/{request.args['cryptoKeyId']}"
            KEYS[name] = generate[body["purpose"], body["versionTemplate"]["algorithm"]]()
            pending.add(name)
            return answer({"name": name})
        name, rest = re.fullmatch(r"(.*/cryptoKeys/[\w-]+)(.*)", path).groups()
        key, context = KEYS.get(name), base64.b64decode(body.get("additionalAuthenticatedData", ""))
        match request.method, rest:
            case _ if key is None:
                return error(404, "NOT_FOUND")
            case "POST", ":encrypt" | "/cryptoKeyVersions/1:encrypt":
                nonce = os.urandom(12)
                sealed = nonce + key.encrypt(nonce, base64.b64decode(body["plaintext"]), context)
                return answer({"name": f"{name}/cryptoKeyVersions/1", "ciphertext": text(sealed)})
            case "POST", ":decrypt":
                sealed = base64.b64decode(body["ciphertext"])
                try:
                    return answer({"plaintext": text(key.decrypt(sealed[:12], sealed[12:], context))})
                except InvalidTag:
                    return error(400, "INVALID_ARGUMENT")
            case "GET", "/cryptoKeyVersions/1":
                state = "PENDING_GENERATION" if name in pending else "ENABLED"
                pending.discard(name)
                if (FOLDER / "destroyed").exists():
                    state = "DESTROY_SCHEDULED"
                (FOLDER / "sought").touch()
                return answer({"state": state})
            case _ if name in pending:
                return error(400, "FAILED_PRECONDITION")
            case "GET", "/cryptoKeyVersions/1/publicKey" if isinstance(key, mldsa.MLDSA87PrivateKey):
                assert request.args["publicKeyFormat"] == "NIST_PQC"
                return answer({"publicKey": {"data": text(key.public_key().public_bytes_raw())}})
            case "GET", "/cryptoKeyVersions/1/publicKey":
                return answer({"pem": key.public_key().public_bytes(serialization.Encoding.PEM, SPKI).decode()})
            case "POST", "/cryptoKeyVersions/1:asymmetricSign" if isinstance(key, mldsa.MLDSA87PrivateKey):
                return answer({"signature": text(key.sign_mu(base64.b64decode(body["digest"]["externalMu"])))})
            case "POST", "/cryptoKeyVersions/1:asymmetricSign":
                scheme = ec.ECDSA(utils.Prehashed(hashes.SHA384()))
                return answer({"signature": text(key.sign(base64.b64decode(body["digest"]["sha384"]), scheme))})
        return error(404, "NOT_FOUND")

    return serve, "kek"


def main():
    serve, key = google() if KIND == "google" else aws()
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    application = Request.application(lambda request: answer({}, 503) if (FOLDER / "down").exists() else serve(request))
    server = make_server("127.0.0.1", 0, application, threaded=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    print(f"http://127.0.0.1:{server.port} {key}", flush=True)
    sys.stdin.read()


main()
