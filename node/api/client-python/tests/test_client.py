import asyncio
import os
import pickle
import re
import subprocess
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest
from caxton_client import (
    AgentError,
    ApiError,
    AsyncClient,
    Client,
    NoResponse,
    PartsLost,
    Reset,
    Timeout,
)
from caxton_client.attempts import Attempts, Nodes
from caxton_client.events import Event, EventParser

REFUND = 'ask bank {"amount":500}'


def words(count, letter="w"):
    return "".join(f" {letter}{number}" for number in range(count))


def test_example_of_the_readme_runs():
    readme = Path(__file__).parent.parent.joinpath("README.md").read_text()
    code = re.search(r"```python\n(.*?)```", readme, re.DOTALL)[1]
    assert subprocess.check_output([sys.executable, "-c", code], text=True).startswith("pen\nanswer(Hello!)")


def test_text_bytes_and_json_arrive_unchanged(caxton):
    text = 'line\r\n"quoted" 你好 \u2028 \0'
    assert caxton.ask("echo", text).text == text
    assert caxton.ask("echo", bytes(range(256))).content == bytes(range(256))
    reply = caxton.ask("echo", {"text": "ä", "count": [1, None]})
    assert (reply.content_type, reply.text) == ("application/json", '{"text":"ä","count":[1,null]}')


def test_content_at_the_limit_arrives_and_a_larger_one_is_refused(caxton):
    content = os.urandom((8 << 20) - 1024)
    assert caxton.ask("echo", content).content == content
    with pytest.raises(ApiError) as raised:
        caxton.ask("echo", content + bytes(2048))
    assert raised.value.status == 413


def test_key_is_handled_once_and_refused_for_other_content(caxton, job, name):
    assert [caxton.ask(job, "add n", idempotency_key=name).text for _ in range(2)] == ["1", "1"]
    assert caxton.ask(job, "add n").text == "2"
    with pytest.raises(ApiError) as raised:
        caxton.ask(job, "add other", idempotency_key=name)
    assert raised.value.reason == "idempotency-key-reused"


def test_refusals_of_node_and_agent_are_errors_that_can_be_pickled(caxton, job):
    with pytest.raises(ApiError) as refused:
        caxton.ask("missing", "hello")
    with pytest.raises(AgentError, match="out of pens") as failed:
        caxton.ask(job, "fail out of pens")
    assert pickle.loads(pickle.dumps(refused.value)).code == "CX0404"
    copy = pickle.loads(pickle.dumps(failed.value))
    assert (copy.reply.performative, str(copy)) == ("failure", str(failed.value))


@pytest.mark.parametrize("fault", ["lose", "cut-20", "hang", "page-502"])
def test_call_continues_on_the_next_node_and_takes_effect_once(cluster, job, refusing, fault):
    with Client([refusing, cluster.faulty(fault), cluster.urls[1]], timeout=120) as caxton:
        assert [caxton.ask(job, "add n").text for _ in range(2)] == ["1", "2"]


def test_message_that_is_not_durable_is_repeated_only_if_it_has_not_left(cluster, caxton, job, refusing):
    with Client([refusing, cluster.faulty("lose"), cluster.urls[1]]) as faulty, pytest.raises(NoResponse) as raised:
        faulty.ask(job, "add n", durable=False)
    assert raised.value.may_have_arrived
    assert caxton.ask(job, "get n").text == "1"


@pytest.mark.parametrize("status", [200, 302, 404])
def test_response_of_another_server_is_an_error_and_no_redirect_is_followed(cluster, status):
    with Client(cluster.faulty(f"page-{status}")) as caxton:
        with pytest.raises(ApiError, match="not as a Caxton node"):
            caxton.ask("echo")
        with pytest.raises(ApiError, match="not as a Caxton node"):
            next(caxton.stream("echo"))


def test_timeout_names_its_cause_and_not_the_api_key(refusing):
    with Client(refusing, timeout=0.3) as caxton, pytest.raises(Timeout, match=refusing) as raised:
        caxton.ask("echo")
    assert os.environ["CAXTON_API_KEY"] not in "".join(traceback.format_exception(raised.value))


def test_untrusted_cluster_fails_without_waiting_for_the_timeout(monkeypatch):
    monkeypatch.delenv("CAXTON_CA_FILE")
    with Client(timeout=3600) as caxton, pytest.raises(NoResponse, match="ca_file"):
        caxton.ask("echo")


def test_call_that_timed_out_continues_with_its_key(caxton, job, name):
    run = caxton.send(job, "promise paid", idempotency_key=name).id
    assert caxton.wait_run(run, until="waiting").waits_for == ["promise paid"]
    with pytest.raises(Timeout) as raised:
        caxton.ask(job, "promise paid", idempotency_key=name, timeout=0.5)
    with pytest.raises(Timeout):
        caxton.wait_run(run, timeout=0.5)
    with pytest.raises(Timeout):
        next(caxton.stream_run(run, timeout=0.5))
    caxton.resolve_promise(run, "paid", {"cents": 250})
    assert caxton.ask(job, "promise paid", idempotency_key=raised.value.idempotency_key).json() == {"cents": 250}
    assert caxton.wait_run(run).result.json() == {"cents": 250}
    assert run in caxton.get_receipt(run)["statement"]


def test_runs_are_listed_in_pages_and_cancelled(caxton, name):
    entity = f"{name} &?#%+ä"
    runs = [caxton.send(f"default/jobs/{entity}", script).id for script in ("nap 1", "promise paid\ncheck")]
    caxton.wait_run(runs[1], until="waiting")
    caxton.cancel_run(runs[1], reason="a note", message="not needed")
    cancelled = caxton.wait_run(runs[1])
    assert cancelled.state == "cancelled"
    assert "not needed" in cancelled.result.text and "a note" not in cancelled.result.text
    first = caxton.list_runs(entity=entity, limit=1)
    second = caxton.list_runs(entity=entity, limit=1, cursor=first.next)
    assert [run.id for run in [*second, *first]] == runs


def test_held_call_is_shown_and_approved_only_with_its_digest(caxton, job, name):
    run = caxton.send(job, REFUND).id
    caxton.wait_run(run, until="waiting")
    (listed,) = caxton.list_approvals(entity=name)
    approval = caxton.get_approval(listed.id)
    assert approval.text.endswith('{"amount":500}')
    with pytest.raises(ApiError) as raised:
        caxton.approve(replace(approval, digest="sha256:" + "0" * 64))
    assert raised.value.status == 409
    assert caxton.approve(approval).state == "approved"
    assert caxton.wait_run(run).result.json() == {"amount": 500}


def test_decision_whose_response_is_lost_succeeds_and_the_opposite_one_fails(cluster, caxton, job):
    run = caxton.send(job, REFUND).id
    (approval,) = caxton.wait_run(run, until="waiting").approvals
    with Client([cluster.faulty("lose"), cluster.urls[1]]) as faulty:
        assert faulty.refuse(approval, reason="a note", message="too much").state == "refused"
    with Client([cluster.faulty("lose"), cluster.urls[1]]) as faulty, pytest.raises(ApiError, match="CX0409"):
        faulty.approve(approval)
    told = caxton.wait_run(run).result.text
    assert "too much" in told and "a note" not in told


def test_stream_has_each_part_once_over_connections_that_break_inside_events(cluster, job, name):
    with Client(cluster.faulty("cut-5003"), timeout=120) as caxton:
        stream = caxton.stream(job, f"model-stream default {name} tokens=200")
        assert "".join(part.text for part in stream) == stream.text == words(200)
    assert stream.reply.text.startswith(words(200))
    assert cluster.model_calls(name) == 1


def test_stream_continues_in_another_client_also_after_its_run(caxton, job, name):
    script = "part-now a\npart-now b\npart-now c"
    with caxton.stream(job, script, idempotency_key=name) as stream:
        after = next(stream).event_id
    assert [part.text for part in caxton.stream(job, script, idempotency_key=name, after=after)] == ["b", "c"]
    run = caxton.send(job, script, idempotency_key=name).id
    assert [part.text for part in caxton.stream_run(run, after=after)] == ["b", "c"]
    assert [part.text for part in caxton.stream_run(run)] == ["a", "b", "c"]


@pytest.mark.parametrize("fault", ["lose", "cut-1000"])
def test_interrupted_stream_without_a_journal_is_an_error_and_keeps_its_reply(cluster, name, fault):
    receiver, script = f"default/plain/{name}", f"model-stream default {name} tokens=20"
    with Client([cluster.faulty(fault), cluster.urls[1]], timeout=120) as caxton:
        with pytest.raises(PartsLost) as raised:
            list(caxton.stream(receiver, script))
        assert caxton.ask(receiver, script, idempotency_key=raised.value.idempotency_key).text.startswith(words(20))
        assert [part.text for part in caxton.stream(receiver, "part a\npart b")] == ["a", "b"]


def test_interrupted_stream_of_a_run_without_parts_returns_its_reply(cluster, job):
    with Client([cluster.faulty("lose"), cluster.urls[1]], timeout=120) as caxton:
        stream = caxton.stream(job, "add n")
        assert (list(stream), stream.reply.text) == ([], "1")


def test_stream_survives_the_death_of_its_node_in_mid_answer(restarting, caxton, job, name):
    caxton.ask(job, "add n")
    node = restarting.node_of(job)
    with Client([restarting.url_of(node), *restarting.urls], timeout=120) as client:
        stream = client.stream(job, f"part-now start\nnap 1\nmodel-stream default tokens=20 gate={name}")
        assert "".join(next(stream).text for _ in range(11)) == "start" + words(10)
        restarting.kill(node)
        assert [event.keep for event in stream if isinstance(event, Reset)] == [1]
    assert stream.text == "start" + words(20, "r")


def test_threads_count_exactly_while_a_node_is_killed(restarting, caxton, job):
    def add(number):
        if number == 20:
            restarting.kill(restarting.node_of(job))
        return int(caxton.ask(job, "add n").text)

    with ThreadPoolExecutor(8) as threads:
        assert sorted(threads.map(add, range(100))) == list(range(1, 101))


def test_async_client_calls_concurrently_and_streams(cluster, job, name):
    async def main():
        async with AsyncClient([cluster.faulty("lose"), *cluster.urls], timeout=120) as caxton:
            run = (await caxton.send(job, "promise paid")).id
            waiting = asyncio.create_task(caxton.wait_run(run))
            await caxton.wait_run(run, until="waiting")
            await caxton.resolve_promise(run, "paid", "yes")
            assert (await waiting).result.text == "yes"
            async with caxton.stream(job, f"model-stream default {name} tokens=5") as stream:
                assert "".join([part.text async for part in stream]) == words(5)

    asyncio.run(main())


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_that_windows_has_saved_are_read(tmp_path, encoding):
    (tmp_path / "key").write_text(os.environ["CAXTON_API_KEY"] + "\n", encoding, newline="\r\n")
    (tmp_path / "root").write_text(Path(os.environ["CAXTON_CA_FILE"]).read_text(), encoding, newline="\r\n")
    with Client(api_key_file=tmp_path / "key", ca_file=tmp_path / "root") as caxton:
        assert caxton.ask("echo", "hi").text == "hi"


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"nodes": "http://node.invalid"}, "unencrypted"),
        ({"nodes": "https://user:secret@node.invalid"}, "expected a URL"),
        ({"nodes": "secret:8443"}, "expected a URL"),
        ({"nodes": []}, "no node"),
        ({"api_key": "secret\nX-Other: 1"}, "line breaks"),
        ({"ca_file": __file__}, "no certificate"),
    ],
)
def test_wrong_settings_are_refused_without_quoting_secrets(settings, text):
    with pytest.raises(ValueError, match=text) as raised:
        Client(**settings)
    assert "secret" not in str(raised.value)


def test_wrong_arguments_are_refused_before_any_request(refusing):
    with Client(refusing) as caxton:
        for call, text in [
            (lambda: caxton.ask("echo", key="a"), "unknown option `key`"),
            (lambda: caxton.ask("echo", idempotency_key=""), "visible ASCII"),
            (lambda: caxton.ask("echo", idempotency_key="a", durable=False), "is durable"),
            (lambda: caxton.ask("echo", idempotency_key=4711), "visible ASCII"),
            (lambda: caxton.get_run(None), "expected an id"),
            (lambda: caxton.ask("echo", float("nan")), "JSON"),
            (lambda: caxton.ask("echo", timeout=0), "positive"),
            (lambda: caxton.stream("echo", after="1-1"), "needs the `idempotency_key`"),
            (lambda: caxton.resolve_promise("msg_1", ".."), "expected an id"),
        ]:
            with pytest.raises((TypeError, ValueError), match=text):
                call()


def test_id_cannot_change_the_path(caxton):
    with pytest.raises(ApiError):
        caxton.get_run("../whoami")


def test_pause_obeys_retry_after_and_never_passes_the_deadline():
    attempts = Attempts(Nodes(["a", "b"]), 60)
    assert attempts.failed(ApiError({"status": 429, "detail": "busy"}, 7)) == 7
    with pytest.raises(Timeout, match="busy"):
        attempts.failed(ApiError({"status": 429, "detail": "busy"}, 61))


def test_events_are_the_same_for_any_size_of_chunks():
    text = b": comment\r\n\r\nevent: reply\r\nid: 1-1\r\ndata: a\r\ndata:b\r\n\r\ndata: cut"
    for size in range(1, len(text)):
        parser = EventParser()
        events = [event for at in range(0, len(text), size) for event in parser.feed(text[at : at + size])]
        assert events == [Event("reply", "1-1", b"a\nb")]
