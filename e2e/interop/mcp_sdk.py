"""Runs two official MCP servers and prints their URLs. Then reads the gateways' URL, runs the official client, and prints what it saw."""
import json, socket, sys, threading

import anyio, httpx2, uvicorn
import mcp_types as types
from mcp import Client, MCPError
from mcp.client.auth import utils as auth
from mcp.server.mcpserver import Context, MCPServer

running = threading.Event()


def serve():
    server = MCPServer("tools", log_level="ERROR")  # it seals states with a key of its own, so the other server rejects them

    @server.tool()
    async def book(ctx: Context) -> str | types.InputRequiredResult:
        if ctx.input_responses:
            return "booked"
        ask = types.ElicitRequestFormParams(message="Sure?", requested_schema={"type": "object", "properties": {}})
        return types.InputRequiredResult(input_requests={"sure": types.ElicitRequest(params=ask)}, request_state="asked")

    @server.tool()
    async def work(seconds: int) -> str:
        running.set()
        with anyio.CancelScope(shield=True):  # the server does not end the stream of a cancelled call
            await anyio.sleep(seconds)
        return "done"

    @server.tool()
    async def change(ctx: Context) -> str:
        await ctx.notify_tools_changed()
        return "changed"

    listener = socket.create_server(("127.0.0.1", 0))
    web = uvicorn.Server(uvicorn.Config(server.streamable_http_app(), log_level="error"))
    threading.Thread(target=web.run, args=([listener],), daemon=True).start()
    return "http://127.0.0.1:%d" % listener.getsockname()[1]


async def call(client, tool, **arguments):
    try:
        return (await client.call_tool(tool, arguments)).content[0].text
    except MCPError as e:
        return str(e.error.code)


async def rounds(url):
    async def accept(*_):
        return types.ElicitResult(action="accept", content={})

    async with Client(url + "/mcp", elicitation_callback=accept) as client:
        return [await call(client, "book") for _ in range(4)]


async def cancel(url, mode):
    async with Client(url + "/mcp", mode=mode) as client:
        running.clear()
        async with anyio.create_task_group() as calls:
            calls.start_soon(lambda: call(client, "work", seconds=600))
            await anyio.to_thread.run_sync(running.wait, 30)
            during = await call(client, "work", seconds=0)
            calls.cancel_scope.cancel()
        for _ in range(50):  # the client does not wait until its cancellation has arrived
            if (after := await call(client, "work", seconds=0)) == "done":
                break
            await anyio.sleep(0.1)
        return [during, after]


async def listen(url):
    async with Client(url + "/one") as client, client.listen(tools_list_changed=True) as events:
        await anyio.sleep(2.5)  # longer than idle_timeout
        await call(client, "change")
        return [type(await anext(aiter(events))).__name__]


async def login(url):
    async with httpx2.AsyncClient() as web:
        refusal = await web.post(url + "/closed", json={"jsonrpc": "2.0", "id": 1, "method": "ping"})
        metadata = await auth.handle_protected_resource_response(await web.get(auth.extract_resource_metadata_from_www_auth(refusal)))
        return [str(metadata.resource).removeprefix(url), str(metadata.authorization_servers[0])]


async def main(url):
    with anyio.fail_after(120):
        return {"rounds": await rounds(url), "cancel in a session": await cancel(url, "legacy"), "cancel": await cancel(url, "auto"),
                "listen": await listen(url), "login": await login(url)}


print(serve(), serve(), flush=True)
print(json.dumps(anyio.run(main, sys.stdin.readline().strip())), flush=True)
