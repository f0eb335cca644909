"""The subscriptions of the agent under test."""

from ..errors import Invalid, Quota
from .limits import check_topic

_TOPICS_MAX = 64


class Topics:
    """The subscribed topics, with those of the deployment."""

    def __init__(self, deployed: frozenset[str]) -> None:
        for topic in deployed:
            check_topic(topic)
        self._deployed = deployed
        self.subscribed = set(deployed)

    def copy(self) -> "Topics":
        """The same subscriptions, to restore them if a reaction fails."""
        copy = Topics(self._deployed)
        copy.subscribed = set(self.subscribed)
        return copy

    def subscribe(self, topic: str) -> None:
        check_topic(topic)
        if len(self.subscribed) >= _TOPICS_MAX and topic not in self.subscribed:
            raise Quota(f"an agent subscribes to at most {_TOPICS_MAX} topics")
        self.subscribed.add(topic)

    def unsubscribe(self, topic: str) -> None:
        check_topic(topic)
        if topic in self._deployed:
            raise Invalid(f"topic `{topic}` belongs to the deployment")
        self.subscribed.discard(topic)
