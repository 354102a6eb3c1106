"""Passes OpenTelemetry's context through Autobahn|Python, which drops the options and details it does not know.

Copy this file, and call `instrument()` once before you connect. Calls and publications then carry the current
span, and the sender's span is the current one in procedures and event handlers. It needs asyncio.
"""

import json
from collections.abc import Callable
from typing import Any

from autobahn.wamp import message, protocol
from opentelemetry import context
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

PROPAGATOR = TraceContextTextMapPropagator()
# The places of the options in CALL and PUBLISH, and of the details in INVOCATION and EVENT.
OPTIONS, DETAILS = 2, 3


def instrument() -> None:
    for kind in (message.Call, message.Publish):
        kind.marshal = _injecting(kind.marshal)
    for kind in (message.Invocation, message.Event):
        kind.parse = staticmethod(_extracting(kind.parse))
    protocol.ApplicationSession.onMessage = _attaching(protocol.ApplicationSession.onMessage)


def _injecting(marshal: Callable[[Any], list]) -> Callable[[Any], list]:
    def wrapper(sent: Any) -> list:
        elements = marshal(sent)
        headers: dict[str, str] = {}
        PROPAGATOR.inject(headers)
        elements[OPTIONS].update({f"_{name}": value for name, value in headers.items()})
        return elements

    return wrapper


def _extracting(parse: Callable[[list], Any]) -> Callable[[list], Any]:
    def wrapper(elements: list) -> Any:
        received, details = parse(elements), elements[DETAILS]
        headers = {name: details[f"_{name}"] for name in PROPAGATOR.fields if f"_{name}" in details}
        # Messages take no new attributes, and only routers use this text.
        received.correlation_id = json.dumps(headers)
        return received

    return wrapper


def _attaching(handle: Callable[[Any, Any], None]) -> Callable[[Any, Any], None]:
    def wrapper(session: Any, received: Any) -> None:
        if not isinstance(received, (message.Invocation, message.Event)):
            handle(session, received)
            return
        token = context.attach(PROPAGATOR.extract(json.loads(received.correlation_id)))
        try:
            handle(session, received)
        finally:
            context.detach(token)

    return wrapper
