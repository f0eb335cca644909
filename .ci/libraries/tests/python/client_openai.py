from caxton import secret_placeholder
from openai import AsyncOpenAI, OpenAI

OWN = OpenAI()


def settings(base):
    return {"api_key": secret_placeholder("key"), "base_url": f"{base}/v1"}


def prompt(text):
    return {"model": "mock", "messages": [{"role": "user", "content": text}]}


def complete(base, text):
    return OpenAI(**settings(base)).chat.completions.create(**prompt(text)).choices[0].message.content


def stream(base, text):
    chunks = OpenAI(**settings(base)).chat.completions.create(**prompt(text), stream=True)
    return "".join(chunk.choices[0].delta.content or "" for chunk in chunks)


async def complete_async(base, text):
    return (await AsyncOpenAI(**settings(base)).chat.completions.create(**prompt(text))).choices[0].message.content


async def stream_async(base, text):
    async with AsyncOpenAI(**settings(base)).chat.completions.stream(**prompt(text)) as events:
        return (await events.get_final_completion()).choices[0].message.content


def own(_, text):
    assert [item.embedding[0] for item in OWN.embeddings.create(model="mock", input=["a", "bc"]).data] == [1, 2]
    with OpenAI().responses.stream(model="default", input=text) as events:
        assert events.get_final_response().output_text == f"answer({text})"
    return OWN.responses.create(model="mock", input=text).output_text
