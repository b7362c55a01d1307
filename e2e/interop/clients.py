"""Makes all calls of the test with one client library for Python.

    python3 clients.py FOLDER URL CLIENT [long]

FOLDER has the packages of requirements.txt, and URL is the gateway's. The program prints the results as one JSON object.
With "long" it only reads one long stream, and prints its text and the error that ends it.
clients.cjs does the same for JavaScript.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Generator
from typing import Any, Protocol

PROMPT = "How high is the water?"
SCHEMA: dict[str, Any] = {"type": "object", "properties": {"wheel": {"type": "string"}}, "required": ["wheel"]}
NAME, DESCRIPTION = "water_level", "Measures the water"
FUNCTION: dict[str, Any] = {"type": "function", "function": {"name": NAME, "description": DESCRIPTION, "parameters": SCHEMA}}
MESSAGES: list[Any] = [{"role": "user", "content": PROMPT}]
RETRIES = 5


class Client(Protocol):
    """Makes calls through one library, which retries RETRIES times."""

    def answer(self, model: str) -> str:
        """Returns the text of an answer."""

    def stream(self, model: str) -> Generator[str, None, None]:
        """Yields the pieces of a stream's text, some of which may be empty. Closing the generator aborts the stream."""

    def tool(self, model: str) -> tuple[str, Any]:
        """Returns the name and the input of a tool call."""


class OpenAI:
    """OpenAI's chat completions."""

    def __init__(self, url: str, key: str) -> None:
        import openai

        self.client = openai.OpenAI(api_key=key, base_url=f"{url}/v1", max_retries=RETRIES)

    def answer(self, model: str) -> str:
        return self.client.chat.completions.create(model=model, messages=MESSAGES).choices[0].message.content or ""

    def stream(self, model: str) -> Generator[str, None, None]:
        with self.client.chat.completions.create(model=model, messages=MESSAGES, stream=True) as events:
            for event in events:
                yield event.choices[0].delta.content or "" if event.choices else ""

    def tool(self, model: str) -> tuple[str, Any]:
        tools: list[Any] = [FUNCTION]
        answer = self.client.chat.completions.create(model=model, messages=MESSAGES, tools=tools)
        call: Any = (answer.choices[0].message.tool_calls or [])[0]
        return call.function.name, json.loads(call.function.arguments)


class Responses(OpenAI):
    """OpenAI's responses."""

    def answer(self, model: str) -> str:
        return self.client.responses.create(model=model, input=MESSAGES).output_text

    def stream(self, model: str) -> Generator[str, None, None]:
        with self.client.responses.create(model=model, input=MESSAGES, stream=True) as events:
            for event in events:
                yield event.delta if event.type == "response.output_text.delta" else ""

    def tool(self, model: str) -> tuple[str, Any]:
        tools: list[Any] = [{"type": "function", "strict": False, **FUNCTION["function"]}]
        call: Any = self.client.responses.create(model=model, input=MESSAGES, tools=tools).output[0]
        return call.name, json.loads(call.arguments)


class Anthropic:
    """Anthropic's messages."""

    def __init__(self, url: str, key: str) -> None:
        import anthropic

        self.client = anthropic.Anthropic(api_key=key, base_url=url, max_retries=RETRIES)

    def answer(self, model: str) -> str:
        block: Any = self.client.messages.create(model=model, messages=MESSAGES, max_tokens=500).content[0]
        return str(block.text)

    def stream(self, model: str) -> Generator[str, None, None]:
        with self.client.messages.stream(model=model, messages=MESSAGES, max_tokens=500) as stream:
            yield from stream.text_stream

    def tool(self, model: str) -> tuple[str, Any]:
        tools: list[Any] = [{"name": NAME, "description": DESCRIPTION, "input_schema": SCHEMA}]
        call: Any = self.client.messages.create(model=model, messages=MESSAGES, max_tokens=500, tools=tools).content[0]
        return call.name, call.input


class LangChain:
    """LangChain with OpenAI's chat completions."""

    def __init__(self, url: str, key: str) -> None:
        self.url, self.key = url, key

    def chat(self, model: str) -> Any:
        from langchain_openai import ChatOpenAI

        options: dict[str, Any] = {"api_key": self.key, "base_url": f"{self.url}/v1", "max_retries": RETRIES}
        return ChatOpenAI(model=model, **options)

    def answer(self, model: str) -> str:
        return str(self.chat(model).invoke(PROMPT).content)

    def stream(self, model: str) -> Generator[str, None, None]:
        for chunk in self.chat(model).stream(PROMPT):
            yield chunk.content

    def tool(self, model: str) -> tuple[str, Any]:
        call = self.chat(model).bind_tools([FUNCTION]).invoke(PROMPT).tool_calls[0]
        return call["name"], call["args"]


class Gemini:
    """Google's generateContent."""

    def __init__(self, url: str, key: str) -> None:
        from google import genai
        from google.genai import types

        self.types = types
        retries = types.HttpRetryOptions(attempts=RETRIES + 1, initial_delay=0.5)
        self.client = genai.Client(api_key=key, http_options=types.HttpOptions(base_url=url, retry_options=retries))

    def answer(self, model: str) -> str:
        return self.client.models.generate_content(model=model, contents=PROMPT).text or ""

    def stream(self, model: str) -> Generator[str, None, None]:
        for chunk in self.client.models.generate_content_stream(model=model, contents=PROMPT):
            yield chunk.text or ""

    def tool(self, model: str) -> tuple[str, Any]:
        function = self.types.FunctionDeclaration(name=NAME, description=DESCRIPTION, parameters_json_schema=SCHEMA)
        config = self.types.GenerateContentConfig(tools=[self.types.Tool(function_declarations=[function])])
        call = (self.client.models.generate_content(model=model, contents=PROMPT, config=config).function_calls or [])[0]
        return call.name or "", call.args


CLIENTS: dict[str, Callable[[str, str], Client]] = {
    "py-openai": OpenAI,
    "py-responses": Responses,
    "py-anthropic": Anthropic,
    "py-langchain": LangChain,
    "py-gemini": Gemini,
}


def abort(client: Client, model: str) -> str:
    """Returns the first text of a stream and aborts the stream."""
    pieces = client.stream(model)
    try:
        return next(piece for piece in pieces if piece)
    finally:
        pieces.close()


def refusal(client: Client, model: str) -> dict[str, Any]:
    """Returns the status and the message of the error that a call raises."""
    try:
        return {"answer": client.answer(model)}
    except Exception as e:
        return {"status": getattr(e, "status_code", None) or getattr(e, "code", None), "message": str(e)}


def until_error(client: Client, model: str) -> dict[str, str]:
    """Returns the text of a stream, and the message of the error that ends it."""
    text = ""
    try:
        for piece in client.stream(model):
            text += piece
    except Exception as e:
        return {"text": text, "message": str(e)}
    return {"text": text}


def main(url: str, name: str, mode: str = "") -> None:
    client = CLIENTS[name](url, name)
    if mode:
        json.dump(until_error(client, f"{name}.{mode}"), sys.stdout)
        return
    tool, given = client.tool(name)
    outcome = {
        "answer": client.answer(name),
        "stream": "".join(client.stream(name)),
        "tool": {"name": tool, "input": given},
        "aborted": abort(client, f"{name}.endless"),
        "denied": refusal(client, f"{name}.denied"),
        "busy": client.answer(f"{name}.busy"),
        "paced": [client.answer(f"{name}.paced") for _ in range(2)],
    }
    json.dump(outcome, sys.stdout)


if __name__ == "__main__":
    sys.path.insert(0, sys.argv[1])
    main(*sys.argv[2:])
