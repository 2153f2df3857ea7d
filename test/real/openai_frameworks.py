"""Chats through LangChain and LiteLLM, and prints what they return. Arguments: a model and a question."""

import json
import sys
from typing import Any

import litellm
from langchain_core.messages import HumanMessage
from langchain_core.tools import tool
from langchain_core.utils.function_calling import convert_to_openai_tool
from langchain_openai import ChatOpenAI


@tool
def height(tree: str) -> str:
    """Gives the height of a tree."""
    return {"oak": "11 m"}[tree]


def with_langchain(model: str, question: str) -> dict[str, Any]:
    chat = ChatOpenAI(model=model, temperature=0)
    agent = chat.bind_tools([height])
    asked = HumanMessage(question, name="alice")
    call = agent.invoke([asked])
    first, *chunks = agent.stream([asked])
    return {
        "plain": chat.invoke(question).content,
        "streamed": "".join(chunk.text for chunk in chat.stream(question)),
        "calls": [message.tool_calls[0]["args"] for message in (call, sum(chunks, first))],
        "answer": agent.invoke([asked, call, height.invoke(call.tool_calls[0])]).content,
    }


def with_litellm(model: str, question: str) -> dict[str, Any]:
    def ask(*later: Any, **options: Any) -> Any:
        messages = [{"role": "user", "content": question}, *later]
        response = litellm.completion(
            f"openai/{model}", messages, temperature=0, user="alice", max_tokens=4096, **options
        )
        whole = litellm.stream_chunk_builder(list(response)) if options.get("stream") else response
        return whole.choices[0]

    tools = [convert_to_openai_tool(height)]
    plain, streamed = ask().message, ask(stream=True).message
    calls = [ask(tools=tools), ask(tools=tools, stream=True)]
    result = {"role": "tool", "tool_call_id": calls[0].message.tool_calls[0].id, "content": "11 m"}
    return {
        "plain": plain.content,
        "streamed": streamed.content,
        "reasoning": [plain.reasoning_content, streamed.reasoning_content],
        "calls": [json.loads(call.message.tool_calls[0].function.arguments) for call in calls],
        "endings": [call.finish_reason for call in calls],
        "answer": ask(calls[0].message, result, tools=tools).message.content,
    }


if __name__ == "__main__":
    print(json.dumps({"langchain": with_langchain(*sys.argv[1:]), "litellm": with_litellm(*sys.argv[1:])}))
