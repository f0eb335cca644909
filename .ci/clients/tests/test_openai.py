"""The official client of OpenAI calls agents."""

from concurrent.futures import ThreadPoolExecutor

import httpx2
import openai
import pytest
from access import KEY, TLS, apart, open_gate, until, words


def client_of(url, key=KEY):
    return openai.OpenAI(base_url=f"{url}/v1", api_key=key, http_client=httpx2.Client(verify=TLS), timeout=300)


def create(client, model, text, **options):
    return client.chat.completions.create(model=model, messages=[{"role": "user", "content": text}], **options)


def ask(*values, **options):
    return create(*values, **options).choices[0].message.content


def pieces(stream):
    return (chunk.choices[0].delta.content or "" for chunk in stream)


@pytest.fixture
def client(cluster):
    return client_of(cluster.urls[0])


def test_every_node_lists_and_asks_the_agents(cluster):
    for client in map(client_of, cluster.urls):
        assert [model.id for model in client.models.list()] == ["bank", "chat", "echo", "jobs", "plain"]
        assert ask(client, "echo", 'ä "\n') == 'ä "\n'


def test_message_near_the_limit_passes_and_a_larger_one_is_refused(client):
    largest = (8 << 20) - 200  # the envelope counts too
    assert len(ask(client, "echo", "x" * largest)) == largest
    with pytest.raises(openai.APIStatusError) as error:
        ask(client, "echo", "x" * (9 << 20))
    assert error.value.status_code == 413


@pytest.mark.parametrize("agent", ["jobs", "plain"])
def test_stream_is_live(client, agent, name):
    received = ""
    for piece in pieces(
        create(client, f"default/{agent}/{name}", f"model-stream default tokens=6 gate={name}", stream=True)
    ):
        received += piece
        if "w0" in piece:
            open_gate(name)
    assert received.count("w0") == 1 and received.startswith(words("w", 6))


def test_helper_of_streams_assembles_the_reply(client, name):
    messages = [{"role": "user", "content": name}]
    with client.chat.completions.stream(model=f"default/chat/{name}", messages=messages) as stream:
        assert stream.get_final_completion().choices[0].message.content == f"answer({name})"


@pytest.mark.parametrize("stream", [False, True])
def test_errors_have_their_class_and_cause_no_second_message(cluster, client, job, name, stream):
    with pytest.raises(openai.NotFoundError, match="missing"):
        create(client, "missing", "", stream=stream)
    with pytest.raises(openai.AuthenticationError):
        create(client_of(cluster.urls[0], "cxk1_wrong"), "echo", "", stream=stream)
    with pytest.raises(openai.InternalServerError, match="out of stock"):
        create(client, job, f"model default {name}\nfail out of stock", stream=stream)
    assert cluster.model_calls(name) == 1


def test_failure_after_the_first_text_is_raised(client, job):
    with pytest.raises(openai.APIError, match="out of stock"):
        list(create(client, job, "part-now first\nnap 1\nfail out of stock", stream=True))


def test_idempotency_key_repeats_the_reply(cluster, job, name):
    headers = {"Idempotency-Key": name}
    assert [ask(client_of(url), job, "add count", extra_headers=headers) for url in cluster.urls] == ["1"] * 3


def test_many_streams_at_once(cluster, name):
    def stream(number):
        client = client_of(cluster.urls[number % 3])
        return "".join(
            pieces(create(client, f"default/chat/{name}-{number}", f"{name}-{number} tokens=20", stream=True))
        )

    with ThreadPoolExecutor(100) as threads:
        assert set(threads.map(stream, range(100))) == {words("w", 20)}


def test_request_survives_the_node_of_its_agent(restarting, job, name):
    node, url = apart(restarting, job)
    with ThreadPoolExecutor() as threads:
        reply = threads.submit(
            ask, client_of(url), job, f"model default {name}-done\nmodel default tokens=2 gate={name}"
        )
        until(lambda: restarting.model_calls(f"gate={name}"))
        restarting.kill(node)
        assert words("r", 2) in reply.result()
    assert restarting.model_calls(f"{name}-done") == 1


@pytest.mark.parametrize("is_same", [True, False])
def test_stream_continues_after_a_kill_unless_the_model_changes_its_text(restarting, job, name, is_same):
    node, url = apart(restarting, job)
    script = f"model-stream default {'same ' * is_same}tokens=8 gate={name}"
    received, stream = "", pieces(create(client_of(url), job, script, stream=True))
    while "w1" not in received:
        received += next(stream)
    restarting.kill(node)
    if is_same:
        received += "".join(stream)
        assert received.count("w0") == 1 and received.startswith(words("w", 8))
    else:
        with pytest.raises(openai.APIError, match="begun its answer again"):
            list(stream)
