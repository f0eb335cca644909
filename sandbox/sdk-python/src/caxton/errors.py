"""The errors of the contract. A node raises them, and an agent may raise them to refuse a message.

An error that leaves the agent undoes the reaction. The sender receives `failure`, and `not-understood` for `Invalid`.
Any other exception is a fault of the program: it is logged, and a durable message is retried.
"""


class Error(Exception):
    """An error of the contract. Raise one of its subclasses."""


class Denied(Error):
    """No right allows it. The text names the missing right."""


class NotFound(Error):
    """The named thing does not exist."""


class Quota(Error):
    """A limit of size or number was exceeded."""


class Invalid(Error):
    """The message or the argument is wrong."""


class Failed(Error):
    """Any other failure."""
