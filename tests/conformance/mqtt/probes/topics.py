"""Topics and filters."""

from client import same
from scene import ONLY_5, shows


def check_matches(s, topics, matches):
    """Each filter gets exactly its topics, both live and retained."""
    publisher = s.connect()
    live = [(s.connect().subscribe(filter, 1), wanted) for filter, wanted in matches.items()]
    for topic in topics:
        publisher.publish(topic, topic, retain=True)
    late = [(s.connect().subscribe(filter, 1), wanted) for filter, wanted in matches.items()]
    for client, wanted in live + late:
        got = [client.gets() for _ in wanted]
        same(sorted((one.topic, one.payload.decode()) for one in got), sorted(zip(wanted, wanted)))
    publisher.gets_nothing()
    for client, _ in live + late:
        client.gets_nothing(0)


@shows("3.3.2-3 4.7.1-1 4.7.1-2", lasting_too=True)
def wildcards_match(s):
    root = s.name()
    topics, matches = "R R/ R/a R/b R/a/ R/a/b R//b R/a/b/c R/$a Rx /R x/R", {
        "R": "R",
        "R/": "R/",
        "R//b": "R//b",
        "R/#": "R R/ R/a R/b R/a/ R/a/b R//b R/a/b/c R/$a",
        "R/+": "R/ R/a R/b R/$a",
        "R/+/b": "R/a/b R//b",
        "R/+/+": "R/a/ R/a/b R//b",
        "R/a/#": "R/a R/a/ R/a/b R/a/b/c",
        "R/+/b/#": "R/a/b R//b R/a/b/c",
        "+/R": "/R x/R",
    }
    matches = {filter.replace("R", root): found.replace("R", root).split() for filter, found in matches.items()}
    check_matches(s, topics.replace("R", root).split(), matches)


@shows("4.7.3-4", lasting_too=True)
def topics_are_not_normalized(s):
    levels = ["a", "A", "a ", "\u00e4", "a\u0308", "a/b", "a.b", "a%2Eb", "a%2eb", "%", "", ".", "*", "\U0001f682"]
    topics = [f"{s.topic}/{level}" for level in levels]
    check_matches(s, topics, {topic: [topic] for topic in topics})


@shows("4.7.2-1", lasting_too=True)
def wildcards_skip_dollar_topics(s):
    name = s.name()
    hidden, plain = f"$probes/{name}", f"plain/{name}"
    check_matches(s, [hidden, plain], {f"+/{name}": [plain], f"+/{name}/#": [plain], f"{hidden}/#": [hidden]})


@shows("4.7.2-1")
def everything_skips_dollar_topics(s):
    client = s.connect().subscribe("#")
    for topic in (f"${s.topic}", s.topic):
        client.publish(topic, "any", 0)
    # Messages of other probes come too.
    while (topic := client.gets().topic) != s.topic:
        assert not topic.startswith("$"), topic


@shows("3.3.2-2 4.7.0-1 4.7.3-1")
def invalid_topics(s):
    for topic in ("a/+", "a/#", "a+b", "#", ""):
        s.rejects(s.build.publish(topic), 0x90)
        s.refuses(s.build.connect(s.name(), will=s.build.will(topic)))


@shows("4.7.1-1 4.7.1-2 4.7.3-1")
def invalid_filters(s):
    for filter in ("a#", "a/#/b", "#/", "##", "a+", "a/+b", "++", ""):
        s.rejects_filter(filter)


@shows("4.7.3-3", ONLY_5, lasting_too=True)
def longest_topic_gets_an_answer(s):
    long, longest = (s.topic.ljust(size, "x") for size in (500, 65_535))
    check_matches(s, [long], {long: [long]})
    s.rejects_filter(longest)
    client = s.connect()
    client.send(s.build.publish(longest, qos=1))
    same(client.read().code, 0x90)
