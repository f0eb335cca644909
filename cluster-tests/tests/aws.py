"""A service of AWS on loopback, from moto: aws.py SERVICE FOLDER

Writes FOLDER/credentials, prints its URL, and ends with its standard input. botocore verifies the signature of each request.
Each line of input is a call of boto3, as JSON: the name of a method and its arguments. The answer is a line of JSON.
While FOLDER/full exists, S3 refuses all data. While FOLDER/slow exists, the completion of an upload takes the seconds in that file, and
its answer is lost.
"""

import base64
import hashlib
import io
import json
import logging
import os
import re
import sys
import threading
import time
import zlib
from pathlib import Path

import boto3
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from moto.moto_server.werkzeug_app import create_backend_app
from werkzeug.serving import make_server
from werkzeug.wrappers import Request, Response

SERVICE, FOLDER, REGION = sys.argv[1], Path(sys.argv[2]), "eu-central-1"
CREDENTIALS = Credentials("AKIDTESTS", "secret/of+tests", "session-of-tests")
MOTO, ONE_AT_A_TIME = create_backend_app(SERVICE), threading.Lock()
COMPLETING = set()


def is_signed(request):
    found = re.search(r"SignedHeaders=(\S+), Signature=(\w+)$", request.headers["Authorization"])
    headers = {name: request.headers[name] for name in found[1].split(";")}
    same = AWSRequest(request.method, request.host_url[:-1] + request.environ["RAW_URI"], headers, request.get_data())
    same.context["timestamp"] = headers["x-amz-date"]
    signer = (S3SigV4Auth if SERVICE == "s3" else SigV4Auth)(CREDENTIALS, SERVICE, REGION)
    return found[2] == signer.signature(signer.string_to_sign(same, signer.canonical_request(same)), same)


def is_intact(request):
    if SERVICE != "s3":
        return True
    body = request.get_data()
    checksum = base64.b64encode(zlib.crc32(body).to_bytes(4, "big")).decode()
    has_checksum = request.method != "PUT" or request.headers["x-amz-checksum-crc32"] == checksum
    return has_checksum and request.headers["x-amz-content-sha256"] == hashlib.sha256(body).hexdigest()


def refusal(code, status):
    if SERVICE == "s3":
        return Response(f"<Error><Code>{code}</Code><Message>Refused.</Message></Error>", status)
    return Response(json.dumps({"__type": code}), status)


def moto(environ, start_response):
    with ONE_AT_A_TIME:
        return list(MOTO(environ, start_response))


def slow_completion(environ):
    for _ in range(int((FOLDER / "slow").read_text())):
        yield " "
        time.sleep(1)
    Response.from_app(moto, environ, buffered=True)
    yield "<Error><Code>InternalError</Code></Error>"


def assume_role(form):
    """Grants the credentials for two seconds to the token in FOLDER/accepted."""
    if (form["RoleArn"], form["WebIdentityToken"]) != ("arn:aws:iam::1:role/caxton", (FOLDER / "accepted").read_text().strip()):
        return refusal("InvalidIdentityToken", 400)
    end = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 2))
    fields = {"AccessKeyId": CREDENTIALS.access_key, "SecretAccessKey": CREDENTIALS.secret_key, "SessionToken": CREDENTIALS.token, "Expiration": end}
    return Response("".join(f"<{name}>{value}</{name}>" for name, value in fields.items()))


@Request.application
def checked(request):
    if request.path == "/sts":
        return assume_role(request.form)
    if not (is_signed(request) and is_intact(request)):
        return refusal("SignatureDoesNotMatch", 403)
    if request.method == "PUT" and (FOLDER / "full").exists():
        return refusal("QuotaExceeded", 403)
    environ = {**request.environ, "wsgi.input": io.BytesIO(request.get_data())}
    if request.method == "POST" and "uploadId" in request.args and (FOLDER / "slow").exists():
        if request.args["uploadId"] in COMPLETING:
            return refusal("NoSuchUpload", 404)
        COMPLETING.add(request.args["uploadId"])
        return Response(slow_completion(environ))
    return Response.from_app(moto, environ, buffered=True)


def serve(application):
    server = make_server("127.0.0.1", 0, application, threaded=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.port}"


def main():
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    keys = {"aws_access_key_id": CREDENTIALS.access_key, "aws_secret_access_key": CREDENTIALS.secret_key, "aws_session_token": CREDENTIALS.token}
    with open(os.open(FOLDER / "credentials", os.O_WRONLY | os.O_CREAT, 0o600), "w") as file:
        file.writelines(f"{name} = {value}\n" for name, value in keys.items())
    client = boto3.client(SERVICE, REGION, endpoint_url=serve(moto), config=Config(proxies={}), **keys)
    print(serve(checked), flush=True)
    for line in sys.stdin:
        method, arguments = json.loads(line)
        print(json.dumps(getattr(client, method)(**arguments), default=str), flush=True)


main()
