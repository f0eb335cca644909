"""The official client of A2A calls agents."""

import asyncio
import uuid

import httpx
import pytest
from a2a import types as a2a
from a2a.client import ClientConfig, create_client
from a2a.utils import errors
from access import HTTP, apart, words

State = a2a.TaskState


def use(url, agent, work, **options):
    async def main():
        async with httpx.AsyncClient(**HTTP) as http:
            return await work(
                await create_client(f"{url}/a2a/default/{agent}", ClientConfig(httpx_client=http, **options))
            )

    return asyncio.run(main())


def request(text, **fields):
    fields.setdefault("message_id", uuid.uuid4().hex)
    return a2a.SendMessageRequest(message=a2a.Message(role=a2a.Role.ROLE_USER, parts=[a2a.Part(text=text)], **fields))


async def send(client, text, **fields):
    return [event async for event in client.send_message(request(text, **fields))]


def artifacts_in(events):
    texts = {}
    for update in (event.artifact_update for event in events if event.HasField("artifact_update")):
        earlier = texts[update.artifact.name] if update.append else ""
        texts[update.artifact.name] = earlier + "".join(part.text for part in update.artifact.parts)
    return texts


def test_task_is_a_run_and_its_context_an_entity(cluster):
    async def work(client):
        [first] = await send(client, "add count")
        again = {"context_id": first.task.context_id, "message_id": "second"}
        [second], [repeated] = await send(client, "add count", **again), await send(client, "add count", **again)
        assert repeated.task.id == second.task.id
        return first.task, await client.get_task(a2a.GetTaskRequest(id=second.task.id))

    for url in cluster.urls:
        tasks = use(url, "jobs", work, streaming=False)
        assert [(task.status.state, task.artifacts[0].parts[0].text) for task in tasks] == [
            (State.TASK_STATE_COMPLETED, text) for text in "12"
        ]
    assert cluster.run("run", "show", tasks[1].id, "--jq", ".agent").strip() == f"default/jobs/{tasks[0].context_id}"


@pytest.mark.parametrize("streaming", [False, True])
def test_agent_without_a_journal_answers_with_a_message(cluster, streaming):
    async def work(client):
        [first] = await send(client, "ä")
        [second] = await send(client, "b", context_id=first.message.context_id)
        assert (first.message.parts[0].text, second.message.context_id) == ("ä", first.message.context_id)

    use(cluster.urls[0], "bank", work, streaming=streaming)


def test_stream_has_the_task_its_parts_and_its_end(cluster):
    events = use(cluster.urls[0], "jobs", lambda client: send(client, "part-now a\npart-now b\nsay done"))
    assert events[0].task.status.state == State.TASK_STATE_SUBMITTED
    assert events[1].status_update.status.state == State.TASK_STATE_WORKING
    assert artifacts_in(events) == {"parts": "ab", "reply": "done"}
    assert events[-1].status_update.status.state == State.TASK_STATE_COMPLETED
    status = use(cluster.urls[0], "jobs", lambda client: send(client, "fail out of stock"))[-1].status_update.status
    assert status.state == State.TASK_STATE_FAILED and "out of stock" in status.message.parts[0].text


def test_stream_of_a_task_that_waits_without_a_part_says_that_it_works(cluster):
    async def work(client):
        stream = client.send_message(request("promise paid"))
        task = (await anext(stream)).task.id
        assert (await anext(stream)).status_update.status.state == State.TASK_STATE_WORKING
        cluster.run("run", "resolve", task, "paid", "--content", "yes")
        assert artifacts_in([event async for event in stream]) == {"reply": "yes"}

    use(cluster.urls[0], "jobs", work)


def test_waiting_task_is_followed_and_cancelled_through_another_node(cluster):
    [started] = use(
        cluster.urls[0],
        "jobs",
        lambda client: send(client, "part-now a\npromise paid\ncheck"),
        streaming=False,
        polling=True,
    )
    task = started.task.id

    async def work(client):
        events = client.subscribe(a2a.SubscribeToTaskRequest(id=task))
        assert (await anext(events)).task.id == task
        # The task may have been queued, and then a status comes first.
        while not (artifacts := artifacts_in([await anext(events)])):
            pass
        assert artifacts == {"parts": "a"}
        await client.cancel_task(a2a.CancelTaskRequest(id=task))
        assert [event async for event in events][-1].status_update.status.state == State.TASK_STATE_CANCELED
        assert (await client.get_task(a2a.GetTaskRequest(id=task))).status.state == State.TASK_STATE_CANCELED

    use(cluster.urls[1], "jobs", work)
    with pytest.raises(errors.TaskNotFoundError):
        use(cluster.urls[1], "bank", lambda client: client.get_task(a2a.GetTaskRequest(id=task)))


def test_errors_have_their_class(cluster):
    async def work(client):
        [done] = await send(client, "say hi")
        with pytest.raises(errors.TaskNotCancelableError):
            await client.cancel_task(a2a.CancelTaskRequest(id=done.task.id))
        with pytest.raises(errors.TaskNotFoundError):
            await client.get_task(a2a.GetTaskRequest(id="../nodes"))
        with pytest.raises(errors.UnsupportedOperationError):
            await send(client, "more", task_id=done.task.id)
        with pytest.raises(errors.TaskNotFoundError):
            await send(client, "more", task_id="no-such-task")
        with pytest.raises(errors.InvalidParamsError):
            await send(client, "say hi", context_id="*")

    use(cluster.urls[0], "jobs", work, streaming=False)


def test_stream_replaces_its_parts_after_a_kill(restarting, job, name):
    node, url = apart(restarting, job)

    async def work(client):
        events, stream = [], client.send_message(request(f"model-stream default tokens=8 gate={name}", context_id=name))
        while "w1" not in artifacts_in(events).get("parts", ""):
            events.append(await anext(stream))
        restarting.kill(node)
        return events + [event async for event in stream]

    events = use(url, "jobs", work)
    assert artifacts_in(events)["parts"] == words("r", 8)
    assert events[-1].status_update.status.state == State.TASK_STATE_COMPLETED


def test_subscription_continues_after_a_kill(restarting, job, name):
    node, url = apart(restarting, job)
    script = "part-now a\npromise paid\ncheck"
    [started] = use(url, "jobs", lambda client: send(client, script, context_id=name), streaming=False, polling=True)

    async def work(client):
        events, stream = [], client.subscribe(a2a.SubscribeToTaskRequest(id=started.task.id))
        while not artifacts_in(events):
            events.append(await anext(stream))
        restarting.kill(node)
        await client.cancel_task(a2a.CancelTaskRequest(id=started.task.id))
        return events + [event async for event in stream]

    events = use(url, "jobs", work)
    assert artifacts_in(events)["parts"] == "a"
    assert events[-1].status_update.status.state == State.TASK_STATE_CANCELED
