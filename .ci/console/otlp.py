"""Prints the items of the OTLP requests of one signal in a folder as JSON, each with its resource: otlp.py SIGNAL FOLDER"""

import json
import sys
from pathlib import Path

from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

SIGNALS = {
    "traces": (ExportTraceServiceRequest, "resourceSpans", "scopeSpans", "spans"),
    "metrics": (ExportMetricsServiceRequest, "resourceMetrics", "scopeMetrics", "metrics"),
    "logs": (ExportLogsServiceRequest, "resourceLogs", "scopeLogs", "logRecords"),
}


def attributes(owner: dict) -> dict:
    return {pair["key"]: next(iter(pair["value"].values())) for pair in owner.get("attributes", [])}


def main() -> None:
    signal, folder = sys.argv[1], Path(sys.argv[2])
    kind, resources, scopes, items = SIGNALS[signal]
    found = []
    for path in sorted(folder.glob(f"{signal}-*")):
        request = kind.FromString(path.read_bytes())
        size = request.ByteSize()
        request.DiscardUnknownFields()
        assert request.ByteSize() == size, f"{path} has fields that OTLP does not define"
        for resource in MessageToDict(request)[resources]:
            for item in (item for scope in resource[scopes] for item in scope[items]):
                found.append({**item, "attributes": attributes(item), "resource": attributes(resource["resource"])})
    json.dump(found, sys.stdout)


main()
