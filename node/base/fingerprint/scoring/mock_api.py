"""Hands the cases to the recorders, and answers their HTTP and gRPC clients with the errors of cases.API.

    GET /cases/SET         a line for each case of postgres, mysql, redis, api or values: its cause, a tab, and its input
    GET /arm/INPUT         makes all other requests fail with this input of the set api
    GET /status/CODE/...   answers with that status
    GET /drop/...          closes the connection
    GET /slow/...          answers after a second
    GET /loop/...          redirects to itself

The bodies follow the shape of each provider's errors. Their messages are invented.
"""

import contextlib
import json
import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import grpc

import cases

HTTP, GRPC = (int(os.environ["FIRST_PORT"]) + offset for offset in (3, 4))
GRPC_CODES = {
    400: grpc.StatusCode.INVALID_ARGUMENT,
    403: grpc.StatusCode.PERMISSION_DENIED,
    429: grpc.StatusCode.RESOURCE_EXHAUSTED,
    503: grpc.StatusCode.UNAVAILABLE,
}
REFUSALS = [
    (cause, refusal._replace(message=refusal.message.format(**row._asdict())), row)
    for cause, refusal in cases.API.items()
    for row in cases.VALUES
]
armed = 0


def listed(name: str) -> list[tuple[str, str]]:
    if name == "api":
        return [(cause, str(at)) for at, (cause, _, _) in enumerate(REFUSALS)]
    if name == "values":
        return [("", "|".join(map(str, row))) for row in cases.VALUES]
    inputs = {"postgres": cases.POSTGRES, "mysql": cases.MYSQL, "redis": cases.REDIS}[name]
    return [(cause, text.format(**row._asdict())) for cause, text in inputs.items() for row in cases.VALUES]


def body(path: str, is_aws: bool) -> dict[str, Any]:
    _, (status, kind, message), row = REFUSALS[armed]
    if is_aws:
        return {"__type": kind.title().replace("_", ""), "message": message}
    if path.endswith("/messages"):
        return {"type": "error", "error": {"type": kind, "message": message}, "request_id": row.id}
    if path.endswith("/_search"):
        reason = {"type": kind, "reason": message}
        return {"error": {"root_cause": [reason], **reason}, "status": status}
    if path.startswith("/v1/"):
        return {"error": {"message": message, "type": kind, "param": None, "code": None}}
    return {"title": kind, "status": status, "detail": message, "instance": f"/requests/{row.id}"}


class Handler(BaseHTTPRequestHandler):
    def handle(self) -> None:
        # A client that has timed out is gone before the answer.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        global armed
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        match self.path.split("/")[1:]:
            case ["cases", name]:
                self.answer(200, "\n".join("\t".join(case) for case in listed(name)))
            case ["arm", at]:
                armed = int(at)
                self.answer(200, "")
            case ["status", code, *_]:
                self.answer(int(code), "")
            case ["drop", *_]:
                pass
            case ["slow", *_]:
                time.sleep(1)
                self.answer(200, "")
            case ["loop", *_]:
                self.answer(302, "")
            case _:
                self.answer(REFUSALS[armed][1].status, json.dumps(body(self.path, "X-Amz-Target" in self.headers)))

    do_POST = do_GET

    def answer(self, status: int, text: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text.encode())))
        self.send_header("Location", self.path)
        self.send_header("X-Elastic-Product", "Elasticsearch")
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


class Ipv6Server(ThreadingHTTPServer):
    address_family = socket.AF_INET6


def refuse(_request: bytes, context: grpc.ServicerContext) -> bytes:
    refusal = REFUSALS[armed][1]
    context.abort(GRPC_CODES[refusal.status], refusal.message)


def main() -> None:
    threads = ThreadPoolExecutor(4)
    method: grpc.RpcMethodHandler[bytes, bytes] = grpc.unary_unary_rpc_method_handler(refuse)
    server = grpc.server(threads, [grpc.method_handlers_generic_handler("shop.Shop", {"Order": method})])
    for host in ("127.0.0.1", "[::1]"):
        server.add_insecure_port(f"{host}:{GRPC}")
    server.start()
    threads.submit(Ipv6Server(("::1", HTTP), Handler).serve_forever)
    ThreadingHTTPServer(("127.0.0.1", HTTP), Handler).serve_forever()


if __name__ == "__main__":
    main()
