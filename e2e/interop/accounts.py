"""Holds conversations through several gateways with OpenAI's and Google's SDKs, at their defaults.

    python3 accounts.py FOLDER KEY URL...

FOLDER has the packages of requirements.txt. The program prints the text of each turn as a JSON list.
"""

from __future__ import annotations

import itertools
import json
import sys
from collections.abc import Iterator
from typing import Any

MODEL, PROMPT, TURNS = "shared", "How high is the water?", 3


def responses(key: str, urls: Iterator[str], streams: bool) -> Iterator[str]:
    """Continues a stored response at each turn, and then reads the last one."""
    import openai

    previous: Any = openai.omit
    for _ in range(TURNS):
        api = openai.OpenAI(api_key=key, base_url=f"{next(urls)}/v1").responses
        if streams:
            *_, last = api.create(model=MODEL, input=PROMPT, previous_response_id=previous, stream=True)
            response = getattr(last, "response")
        else:
            response = api.create(model=MODEL, input=PROMPT, previous_response_id=previous)
        previous = response.id
        yield response.output_text
    openai.OpenAI(api_key=key, base_url=f"{next(urls)}/v1").responses.retrieve(previous)


def chat(key: str, urls: Iterator[str], streams: bool) -> Iterator[str]:
    """Sends the whole conversation at each turn."""
    import openai

    messages: list[Any] = []
    for _ in range(TURNS):
        api = openai.OpenAI(api_key=key, base_url=f"{next(urls)}/v1").chat.completions
        messages.append({"role": "user", "content": PROMPT})
        if streams:
            events = api.create(model=MODEL, messages=messages, stream=True)
            text = "".join(event.choices[0].delta.content or "" for event in events if event.choices)
        else:
            text = api.create(model=MODEL, messages=messages).choices[0].message.content or ""
        messages.append({"role": "assistant", "content": text})
        yield text


def gemini(key: str, urls: Iterator[str], streams: bool) -> Iterator[str]:
    """Names the model in the path."""
    from google import genai
    from google.genai import types

    history: list[Any] = []
    for _ in range(TURNS):
        client = genai.Client(api_key=key, http_options=types.HttpOptions(base_url=next(urls)))
        session = client.chats.create(model=MODEL, history=history)
        chunks = session.send_message_stream(PROMPT) if streams else [session.send_message(PROMPT)]
        yield "".join(chunk.text or "" for chunk in chunks)
        history = session.get_history()


if __name__ == "__main__":
    sys.path.insert(0, sys.argv[1])
    gateways = itertools.cycle(sys.argv[3:])
    conversations = (api(sys.argv[2], gateways, streams) for api in (responses, chat, gemini) for streams in (False, True))
    json.dump([text for conversation in conversations for text in conversation], sys.stdout)
