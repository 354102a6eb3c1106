"""traced.py WS_URL PORT: OpenTelemetry's SDK on both sides of a call and an event, with Autobahn between them.

The node exports to PORT, where the official definitions decode its spans.
"""

import asyncio
import queue
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from autobahn.asyncio.wamp import ApplicationRunner, ApplicationSession
from autobahn.wamp import ApplicationError, PublishOptions
from opentelemetry import trace
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)
from opentelemetry.proto.trace.v1.trace_pb2 import Span, SpanFlags, Status
from opentelemetry.sdk.trace import TracerProvider

sys.path.insert(0, str(Path(__file__).parents[3] / "examples/tracing"))
from autobahn_tracing import instrument

PATIENCE_S = 30
requests = queue.Queue()
tracer = TracerProvider().get_tracer("test")


class Collector(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        answer = ExportTraceServiceResponse()
        # The test that runs this looks for the count.
        answer.partial_success.rejected_spans = body.count(b"shop.missing")
        self.send_response(200)
        self.send_header("content-length", str(answer.ByteSize()))
        self.end_headers()
        self.wfile.write(answer.SerializeToString())
        requests.put((self.path, self.headers["content-type"], body))


def values(attributes):
    return {it.key: getattr(it.value, it.value.WhichOneof("value")) for it in attributes}


def exported(count):
    spans = {}
    while len(spans) < count:
        path, media, body = requests.get(timeout=PATIENCE_S)
        assert (path, media) == ("/v1/traces", "application/x-protobuf")
        request = ExportTraceServiceRequest.FromString(body)
        request.DiscardUnknownFields()
        assert request.ByteSize() == len(body), "all fields are known"
        (resource,) = request.resource_spans
        assert values(resource.resource.attributes)["service.name"] == "signalbox"
        spans.update({span.name: span for span in resource.scope_spans[0].spans})
    return spans


async def join(url):
    joined = asyncio.get_running_loop().create_future()

    class Session(ApplicationSession):
        def onJoin(self, details):
            joined.set_result(self)

        def onUserError(self, fail, message):
            pass

    await ApplicationRunner(url, "realm1").run(Session, start_loop=False)
    return await joined


async def exchange(url):
    """Returns the SDK's spans: the caller's, the callee's and the subscriber's."""
    caller, callee = await join(url), await join(url)
    seen = asyncio.Queue()

    async def add(one, other):
        with tracer.start_as_current_span("add") as span:
            await asyncio.sleep(0)
            seen.put_nowait(span)
            return one + other

    def fail():
        raise ApplicationError("shop.error.closed")

    await callee.register(add, "shop.add")
    await callee.register(fail, "shop.fail")
    await callee.subscribe(lambda: seen.put_nowait(tracer.start_span("notice")), "shop.sold")
    state = trace.TraceState([("shop", "7")])
    remote = trace.SpanContext(0xABC, 0xDEF, True, trace.TraceFlags(trace.TraceFlags.SAMPLED), state)
    outer = trace.set_span_in_context(trace.NonRecordingSpan(remote))
    with tracer.start_as_current_span("checkout", outer) as checkout:
        assert await caller.call("shop.add", 2, 3) == 5
        await asyncio.gather(caller.call("shop.fail"), caller.call("shop.missing"), return_exceptions=True)
        await caller.publish("shop.sold", options=PublishOptions(acknowledge=True))
    return checkout, await seen.get(), await seen.get()


def main(url, port):
    server = ThreadingHTTPServer(("127.0.0.1", int(port)), Collector)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    instrument()
    checkout, add, notice = asyncio.run(asyncio.wait_for(exchange(url), PATIENCE_S))
    spans = exported(4)
    for span in spans.values():
        assert int.from_bytes(span.trace_id, "big") == 0xABC
        assert int.from_bytes(span.parent_span_id, "big") == checkout.context.span_id
        assert span.trace_state == "shop=7"
        assert span.flags & SpanFlags.SPAN_FLAGS_CONTEXT_IS_REMOTE_MASK
        assert abs(span.start_time_unix_nano - checkout.start_time) < PATIENCE_S * 1e9

    call = spans["shop.add"]
    assert (add.context.trace_id, add.parent.span_id) == (0xABC, int.from_bytes(call.span_id, "big"))
    assert add.context.trace_state.get("shop") == "7"
    assert (call.kind, call.status.code) == (Span.SPAN_KIND_SERVER, Status.STATUS_CODE_UNSET)
    assert call.end_time_unix_nano > call.start_time_unix_nano
    assert values(call.attributes)["rpc.method"] == "shop.add"
    for name, error in [("shop.fail", "shop.error.closed"), ("wamp", "wamp.error.no_such_procedure")]:
        assert spans[name].status.code == Status.STATUS_CODE_ERROR
        assert values(spans[name].attributes)["error.type"] == error

    assert notice.parent.span_id == checkout.context.span_id
    assert spans["publish"].kind == Span.SPAN_KIND_PRODUCER
    assert values(spans["publish"].attributes)["messaging.destination.name"] == "shop.sold"


main(*sys.argv[1:])
