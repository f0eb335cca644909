"""Sends and receives the messages of a remote agent, through the local socket of `caxton agent connect`."""

from .agent import Agent, connect, default_socket
from .endpoint import Endpoint
from .errors import Disconnected, Error, NoReply, NotRunning
from .incoming import Incoming
from .message import Message, Sent

__all__ = [
    "Agent",
    "Disconnected",
    "Endpoint",
    "Error",
    "Incoming",
    "Message",
    "NoReply",
    "NotRunning",
    "Sent",
    "connect",
    "default_socket",
]
