"""Replies to each request with its content. Run `caxton agent connect` first."""

import sys

import caxton_remote

try:
    with caxton_remote.connect() as agent:
        for message in agent.messages():
            if message.performative == "request":
                message.reply(message.content, content_type=message.content_type)
except caxton_remote.Error as error:
    sys.exit(str(error))
