from anthropic import Anthropic, AsyncAnthropic
from caxton import secret_placeholder

OWN = Anthropic()
TOOLS = [{"name": "price", "input_schema": {"type": "object"}}]


def settings(base):
    return {"api_key": secret_placeholder("key"), "base_url": base}


def prompt(text):
    return {"model": "mock", "max_tokens": 100, "messages": [{"role": "user", "content": text}]}


def complete(base, text):
    return Anthropic(**settings(base)).messages.create(**prompt(text)).content[0].text


def stream(base, text):
    with Anthropic(**settings(base)).messages.stream(**prompt(text)) as events:
        return "".join(events.text_stream)


async def complete_async(base, text):
    return (await AsyncAnthropic(**settings(base)).messages.create(**prompt(text))).content[0].text


async def stream_async(base, text):
    client = AsyncAnthropic(**settings(base))
    async with client.messages.stream(**prompt("tool"), tools=TOOLS) as events:
        assert (await events.get_final_message()).content[0].input == {"item": "pen"}
    async with client.messages.stream(**prompt(text)) as events:
        return await events.get_final_text()


def own(_, text):
    with Anthropic().messages.stream(**prompt("tool"), tools=TOOLS) as events:
        assert events.get_final_message().content[0].input == {"item": "pen"}
    return OWN.messages.create(**prompt(text)).content[0].text
