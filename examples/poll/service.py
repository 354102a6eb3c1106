"""Counts the votes of a poll, and publishes the counts after each one."""

from autobahn.asyncio.component import Component, run
from autobahn.asyncio.wamp import Session
from autobahn.wamp.exception import ApplicationError
from autobahn.wamp.types import PublishOptions, SessionDetails

counts = {"Coffee": 0, "Tea": 0, "Water": 0}
component = Component(transports="ws://127.0.0.1:18080/ws", realm="realm1")


async def joined(session: Session, _details: SessionDetails) -> None:
    async def publish() -> None:
        await session.publish("poll.results", counts, options=PublishOptions(retain=True, acknowledge=True))

    async def vote(choice: object) -> int:
        if not isinstance(choice, str) or choice not in counts:
            raise ApplicationError("wamp.error.invalid_argument", f"choose one of {', '.join(counts)}")
        counts[choice] += 1
        await publish()
        return counts[choice]

    await session.register(vote, "poll.vote")
    await publish()
    print("the poll is open", flush=True)


component.on_join(joined)
run([component])
