"""Tools, models and streamed parts on the fake node."""

import json
from collections.abc import Callable
from dataclasses import asdict
from typing import Any

import pytest

from caxton import (
    Denied,
    Failed,
    Invalid,
    Message,
    ModelError,
    Outgoing,
    Stream,
    Tool,
    ToolResult,
    Turn,
    call_tool,
    complete,
    embed,
    run_tool_call,
    send_part,
    stream,
    tool_turn,
    tools,
)
from caxton.fake import Node, completion, message, tool_result

SCHEMA = {"type": "object", "required": ["item"]}


def shop() -> Node:
    """A node with the tool `shop/price`."""

    def price(arguments: dict[str, Any]) -> ToolResult:
        if arguments["item"] == "pen":
            return tool_result(structured={"cents": 120})
        return tool_result("sold out", is_error=True)

    node = Node()
    node.on_tool("shop/price", price, description="The price of an item", input_schema=SCHEMA)
    return node


def in_reaction(node: Node, run: Callable[[], object]) -> Any:
    """The value of a function that runs in a reaction."""
    values: list[object] = []
    node.deliver(lambda _: values.append(run()), message())
    return values[0]


def assistant(received: Message) -> Outgoing:
    turns = [Turn("user", received.text)]
    while (answer := complete("chat", turns, system="Be brief.", tools=tools())).tool_calls:
        turns += [answer.turn, *map(run_tool_call, answer.tool_calls)]
    return received.reply("inform", answer.text)


def test_tools_are_listed_by_name_with_parsed_schemas() -> None:
    node = shop()
    node.on_tool("clock/now", "noon")
    assert in_reaction(node, tools) == [Tool("clock/now"), Tool("shop/price", "The price of an item", SCHEMA)]


def test_result_of_a_tool_joins_its_text_blocks() -> None:
    node = shop()
    content = [{"type": "text", "text": "a"}, {"type": "image"}, {"type": "text", "text": "b"}]
    node.on_tool("files/read", ToolResult(content))
    read = in_reaction(node, lambda: call_tool("files/read"))
    assert (read.text, read.content, read.structured, read.is_error) == ("a\nb", content, None, False)
    assert in_reaction(node, lambda: call_tool("shop/price", {"item": "pen"})).structured == {"cents": 120}
    assert in_reaction(node, lambda: call_tool("shop/price", '{"item":"ink"}')).is_error
    assert node.called_tools == [("files/read", {}), ("shop/price", {"item": "pen"}), ("shop/price", {"item": "ink"})]


@pytest.mark.parametrize("arguments", [{}, '{"item"', "[]", "null"])
def test_unknown_tools_are_denied_and_wrong_arguments_are_invalid(arguments: dict[str, Any] | str) -> None:
    with pytest.raises(Denied):
        in_reaction(shop(), lambda: call_tool("shop/buy", arguments))
    with pytest.raises(Invalid):
        in_reaction(shop(), lambda: call_tool("shop/price", arguments))


def test_prompt_has_the_system_turn_first_and_its_completion_counts_words() -> None:
    node = Node()
    node.on_prompt("chat", lambda prompt: f"You said {prompt.turns[1].text}")
    answer = in_reaction(
        node, lambda: complete("chat", "hi\ud83d", system="Be brief.", tools=[Tool("own")], max_tokens=9, temperature=0)
    )
    assert (answer.text, answer.stop_reason) == ("You said hi\ufffd", "end")
    assert (answer.input_tokens, answer.output_tokens) == (3, 3)
    with pytest.raises(ModelError, match=r"^denied"):
        in_reaction(node, lambda: complete("other", "hi"))
    prompt, denied = node.prompted
    assert ([turn.role for turn in prompt.turns], prompt.max_tokens, prompt.temperature) == (["system", "user"], 9, 0)
    assert (prompt.tools[0].input_schema, denied.model) == ({"type": "object"}, "other")


def test_model_receives_the_results_of_its_calls_and_the_errors_that_it_can_correct() -> None:
    node = shop()
    prices = [("shop/price", {"item": "pen"}), ("shop/price", {"item": "ink"})]
    node.on_prompt("chat", completion(tool_calls=[*prices, ("shop/price", '{"it'), ("shop/buy", {})]), "1.20")
    assert node.deliver(assistant, message("A pen?"))[0].text == "1.20"
    first, second = node.prompted
    assert (len(first.turns), second.turns[2].role) == (2, "assistant")
    assert [(turn.tool_call_id, turn.text.partition(" is not")[0]) for turn in second.turns[3:]] == [
        ("call_1", '{"cents":120}'),
        ("call_2", "error: sold out"),
        ("call_3", "error: arguments: expected a JSON object"),
        ("call_4", "error: tool `shop/buy`"),
    ]


def test_tool_that_may_have_run_is_not_left_to_the_model() -> None:
    node = Node()
    node.on_tool("bank/pay", Failed("connection lost"))
    node.on_prompt("chat", completion(tool_calls=[("bank/pay", {})]))
    with pytest.raises(Failed, match="connection lost"):
        node.deliver(assistant, message())
    assert len(node.called_tools) == 1


def test_stored_turns_continue_a_conversation_if_each_call_has_its_result() -> None:
    def continues(received: Message) -> Outgoing:
        answer = complete("chat", "go")
        result = tool_turn(answer.tool_calls[0], "ok")
        for turns in ([], [answer.turn], [result], [answer.turn, result, result]):
            with pytest.raises(ModelError, match=r"^invalid"):
                complete("chat", turns)
        stored = json.dumps([asdict(answer.turn), asdict(result)])
        done = complete("chat", (Turn(**fields) for fields in json.loads(stored)))
        return received.reply("inform", f"{answer.stop_reason} {done.text}")

    node = Node()
    node.on_prompt("chat", completion(tool_calls=[("own", {})]), "done")
    assert node.deliver(continues, message())[0].text == "tool-calls done"


@pytest.mark.parametrize(
    ("prompt", "options", "error"),
    [
        ([{"role": "user", "text": ""}], {}, "prompt: expected `Turn` values"),
        ("", {"system": 1}, "text: expected str"),
        ("", {"max_tokens": 2**32}, "max_tokens"),
        ("", {"temperature": float("nan")}, "temperature"),
        ("", {"tools": ["shop/price"]}, "tools: expected `Tool` values"),
        ("", {"tools": [Tool("own", "", {"enum": {1}})]}, "not JSON serializable"),
    ],
)
def test_wrong_prompts_are_refused_before_the_node_sees_them(prompt: Any, options: dict[str, Any], error: str) -> None:
    node = Node()
    with pytest.raises((TypeError, ValueError), match=error):
        in_reaction(node, lambda: complete("chat", prompt, **options))
    assert node.prompted == []


def test_turn_has_a_known_role() -> None:
    with pytest.raises(ValueError, match="unknown role `human`"):
        Turn("human", "")  # type: ignore[arg-type]


def test_stream_gives_its_pieces_and_then_its_completion() -> None:
    def reads(_: Message) -> None:
        words, cut = stream("chat", ""), stream("chat", "")
        with pytest.raises(RuntimeError, match="read all of its pieces"):
            _early = words.completion
        assert [*cut, *words] == ["", "a", "one ", "two"]
        assert (words.completion.turn.text, cut.completion.stop_reason) == ("one two", "length")

    node = Node()
    node.on_prompt("chat", "one two", completion("", "a", stop_reason="length"))
    node.deliver(reads, message())


def test_streams_are_closed_when_they_are_abandoned_so_that_more_than_16_can_start() -> None:
    def abandons(_: Message) -> None:
        kept: list[Stream] = []
        for _round in range(17):
            kept.append(stream("chat", ""))
            for _text in kept[-1]:
                break
            with stream("chat", "") as unread:
                kept.append(unread)
            stream("chat", "")
        kept += [stream("chat", "") for _open in range(17)]

    node = Node()
    node.on_prompt("chat", "one two")
    with pytest.raises(ModelError, match=r"^quota: 16 streams"):
        node.deliver(abandons, message())
    assert len(node.prompted) == 3 * 17 + 16


def test_stream_cannot_be_read_in_a_later_reaction() -> None:
    node = Node()
    node.on_prompt("chat", "one two")
    kept = in_reaction(node, lambda: stream("chat", ""))
    with pytest.raises(RuntimeError, match="ended with the reaction"):
        in_reaction(node, lambda: list(kept))


def test_parts_reach_only_an_operator_and_stand_if_the_stream_fails() -> None:
    def relays(_: Message) -> None:
        for text in stream("chat", ""):
            send_part(text, content_type="text/markdown")

    node = Node()
    node.on_prompt("chat", completion("a", "b", ModelError("busy", "overloaded"), "c"))
    for sender in ("acme/tester", "operator:ada"):
        with pytest.raises(Failed, match=r"^busy: overloaded$"):
            node.deliver(relays, message(sender=sender))
    assert [(part.receiver, part.content_type, part.text) for part in node.sent_parts] == [
        ("operator:ada", "text/markdown", "a"),
        ("operator:ada", "text/markdown", "b"),
    ]
    with pytest.raises(ModelError, match=r"^busy"):
        in_reaction(node, lambda: complete("chat", ""))
    with pytest.raises(Invalid):
        in_reaction(node, lambda: send_part("", content_type="text"))


def test_prompt_has_its_images_choice_and_schema_and_a_url_of_an_image_is_refused() -> None:
    node, turn = Node(), Turn("user", "a", images=["data:image/png;base64,AA=="])
    node.on_prompt("chat", "{}")
    in_reaction(node, lambda: complete("chat", [turn], tool_choice="none", schema=SCHEMA))
    (prompt,) = node.prompted
    assert (prompt.turns, prompt.tool_choice, prompt.schema) == ([turn], "none", SCHEMA)
    assert Turn(**json.loads(json.dumps(asdict(turn)))) == turn

    def linked() -> None:
        with pytest.raises(ModelError, match="base 64"):
            complete("chat", [Turn("user", "a", images=["https://example.test/a.png"])])
        with pytest.raises(ModelError, match="needs that tool"):
            complete("chat", "a", tool_choice="required")

    in_reaction(node, linked)


def test_each_text_gets_its_vector() -> None:
    node = Node()
    node.on_embed("small", lambda text: [len(text), 0.5])
    assert in_reaction(node, lambda: embed("small", ["a", "bc"])) == [[1, 0.5], [2, 0.5]]
    assert in_reaction(node, lambda: embed("small", ["a"], dimensions=1)) == [[1]]
    with pytest.raises(TypeError, match="not one text"):
        in_reaction(node, lambda: embed("small", "a"))
