"""Provokes exceptions in Python libraries, and prints a line of JSON for each, as OpenTelemetry's SDK has recorded it.

`run` starts the servers. Every connection goes to the loopback address.
"""

import asyncio
import datetime
import ipaddress
import json
import os
import socket
import subprocess
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import aiohttp
import anthropic
import botocore.config
import botocore.session
import django
import django.conf
import django.forms
import elasticsearch
import grpc
import httpx
import jsonschema
import marshmallow
import openai
import psycopg
import pydantic
import pymysql
import redis
import redis.backoff
import redis.retry
import requests
import sqlalchemy
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider

from cases import VALUES

POSTGRES, MYSQL, REDIS, HTTP, GRPC, CLOSED = (int(os.environ["FIRST_PORT"]) + offset for offset in range(6))
API = f"http://127.0.0.1:{HTTP}"
HOSTS = ["127.0.0.1", "::1"]
UNREACHABLE = [(host, CLOSED + offset) for host in HOSTS for offset in (0, 1)]
TRACER = TracerProvider().get_tracer("application")
library = ""


@contextmanager
def provoking(cause: str) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        span = TRACER.start_span("step")
        span.record_exception(error)
        assert isinstance(span, ReadableSpan)
        recorded = dict(span.events[0].attributes or {})
        print(json.dumps({"library": library, "cause": cause, "description": repr(error), **recorded}))
    else:
        raise AssertionError(f"{library} has raised nothing for: {cause}")


def cases(name: str) -> Iterator[tuple[str, str]]:
    """The cause and the input of each case. The mock API fails with a case of `api` until the next one is taken."""
    for line in requests.get(f"{API}/cases/{name}").content.decode().splitlines():
        cause, text = line.split("\t")
        if name == "api":
            requests.get(f"{API}/arm/{text}")
        yield cause, text


def authority(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def each_case(name: str, call: Callable[[str], object]) -> None:
    for cause, text in cases(name):
        with provoking(cause):
            call(text)


def each_closed_port(connect: Callable[[str, int], object]) -> None:
    for host, port in UNREACHABLE:
        with provoking("refused"):
            connect(host, port)


def each_http_fault(get: Callable[[str], object]) -> None:
    """`get` follows redirects, raises for a status, and times out within a second."""
    each_closed_port(lambda host, port: get(f"http://{authority(host, port)}/orders/{port}"))
    for fault in ("status/401", "status/404", "status/429", "status/502", "status/503", "drop", "slow", "loop"):
        for host, row in zip(HOSTS, VALUES):
            with provoking(fault):
                get(f"http://{authority(host, HTTP)}/{fault}/{row.id}?page={row.number}")


def each_invalid_order(validate: Callable[[dict[str, Any]], object]) -> None:
    """A valid order has a `customer` of up to 30 characters, and a positive `quantity`."""
    for row in VALUES:
        orders: dict[str, dict[str, Any]] = {
            "no customer": {"quantity": row.number},
            "no quantity": {"customer": row.name},
            "long customer": {"customer": row.name * 11, "quantity": row.number},
            "quantity is no number": {"customer": row.name, "quantity": row.name},
            "negative quantity": {"customer": row.name, "quantity": -row.number},
        }
        for cause, order in orders.items():
            with provoking(cause):
                validate(order)


def of_builtins() -> None:
    for row in VALUES:
        order: Any = {"customer": row.name}
        bugs: dict[str, Callable[[], object]] = {
            "no price": lambda: order["price"],
            "no total": lambda: order["total"],
            "no method": lambda: order.save(),
            "not a number": lambda: int(row.name),
            "not a date": lambda: datetime.datetime.strptime(row.name, "%Y-%m-%d"),
            "not a uuid": lambda: uuid.UUID(row.name),
            "not json": lambda: json.loads(" " * row.number + row.name),
            "not an address": lambda: ipaddress.ip_address(row.name),
            "host bits": lambda: ipaddress.ip_network(f"{row.address}/16"),
            "no file": lambda: open(f"missing/{row.name}.txt"),
            "exit 3": lambda: subprocess.run(["sh", "-c", "exit 3", row.name], check=True),
            "exit 4": lambda: subprocess.run(["sh", "-c", "exit 4", row.name], check=True),
            "mixed types": lambda: order["customer"] + row.number,
        }
        for cause, bug in bugs.items():
            with provoking(cause):
                bug()
    each_closed_port(lambda host, port: socket.create_connection((host, port)))
    each_closed_port(lambda host, port: asyncio.run(asyncio.open_connection(host, port)))


def of_pymysql() -> None:
    def connect(host: str = HOSTS[0], port: int = MYSQL, user: str = "shop", database: str = "shop") -> Any:
        return pymysql.connect(host=host, port=port, user=user, database=database).cursor()

    each_case("mysql", connect().execute)
    each_closed_port(connect)
    holder = connect()
    holder.execute("SELECT * FROM users FOR UPDATE")
    for host, row in zip(HOSTS, VALUES):
        with provoking("locked"):
            connect(host).execute(f"SELECT * FROM users WHERE id = {row.number} FOR UPDATE NOWAIT")
        with provoking("access denied"):
            connect(host, user=row.name)
        with provoking("no database"):
            connect(host, database=f"tenant_{row.number}")
        with provoking("lost connection"):
            cursor = connect(host)
            holder.execute(f"KILL {cursor.connection.thread_id()}")
            cursor.execute("SELECT 1")
    holder.connection.close()


def of_psycopg() -> None:
    def connect(host: str = HOSTS[0], port: int = POSTGRES, user: str = "postgres") -> psycopg.Connection[Any]:
        return psycopg.connect(host=host, port=port, user=user, autocommit=True)

    connection = connect()
    each_case("postgres", lambda text: connection.execute(text.encode()))
    each_closed_port(connect)
    for host, row in zip(HOSTS, VALUES):
        with provoking("no role"):
            connect(host, user=row.name)


def of_requests() -> None:
    def post(_: str) -> None:
        answer = requests.post(f"{API}/orders")
        raise RuntimeError(f"the order failed: {answer.content!r}")

    each_http_fault(lambda url: requests.get(url, timeout=0.3).raise_for_status())
    each_case("api", post)


def of_anthropic() -> None:
    client = anthropic.Anthropic(base_url=API, api_key="test", max_retries=0)
    each_case("api", lambda _: client.messages.create(model="small", max_tokens=1, messages=[]))


def of_grpc() -> None:
    def order(host: str, port: int) -> None:
        with grpc.insecure_channel(authority(host, port)) as channel:
            method: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/shop.Shop/Order")
            method(b"")

    each_case("api", lambda at: order(HOSTS[int(at) % 2], GRPC))
    each_closed_port(order)


def of_redis() -> None:
    client: Any = redis.Redis(port=REDIS, host=HOSTS[0], protocol=2)
    each_case("redis", lambda text: client.execute_command(*text.split("|")))
    once = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
    each_closed_port(lambda host, port: redis.Redis(host, port, retry=once).ping())


def of_pydantic() -> None:
    class Order(pydantic.BaseModel):
        customer: str = pydantic.Field(max_length=30)
        quantity: pydantic.PositiveInt

    each_invalid_order(Order.model_validate)


def of_sqlalchemy() -> None:
    def connect(host: str, port: int) -> sqlalchemy.Connection:
        return sqlalchemy.create_engine(f"mysql+pymysql://shop@{authority(host, port)}/shop").connect()

    with connect(HOSTS[0], MYSQL) as connection:
        each_case("mysql", connection.exec_driver_sql)
    each_closed_port(connect)


def of_httpx() -> None:
    client = httpx.Client(timeout=0.3, follow_redirects=True)
    each_http_fault(lambda url: client.get(url).raise_for_status())


def of_aiohttp() -> None:
    async def get(url: str) -> None:
        async with aiohttp.ClientSession(raise_for_status=True, timeout=aiohttp.ClientTimeout(sock_read=0.3)) as session:
            await session.get(url)

    each_http_fault(lambda url: asyncio.run(get(url)))


def of_urllib() -> None:
    each_http_fault(lambda url: urllib.request.urlopen(url, timeout=0.3))


def of_openai() -> None:
    client = openai.OpenAI(base_url=f"{API}/v1", api_key="test", max_retries=0)
    each_case("api", lambda _: client.chat.completions.create(model="small", messages=[]))


def of_botocore() -> None:
    once = botocore.config.Config(retries={"total_max_attempts": 1})
    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    client = botocore.session.Session().create_client("dynamodb", "eu-west-1", endpoint_url=API, config=once, **keys)
    each_case("api", lambda _: client.list_tables())


def of_elasticsearch() -> None:
    client = elasticsearch.Elasticsearch(API, max_retries=0)
    each_case("api", lambda _: client.search(index="orders"))
    each_closed_port(lambda *to: elasticsearch.Elasticsearch(f"http://{authority(*to)}", max_retries=0).info())


def of_django() -> None:
    django.conf.settings.configure(USE_I18N=False)
    django.setup()

    def validate(order: dict[str, Any]) -> None:
        fields = {"customer": django.forms.CharField(max_length=30), "quantity": django.forms.IntegerField(min_value=1)}
        raise django.forms.ValidationError(type("Order", (django.forms.Form,), fields)(order).errors.as_data())

    each_invalid_order(validate)


def of_marshmallow() -> None:
    class Order(marshmallow.Schema):
        customer = marshmallow.fields.String(required=True, validate=marshmallow.validate.Length(max=30))
        quantity = marshmallow.fields.Integer(required=True, validate=marshmallow.validate.Range(min=1))

    each_invalid_order(Order().load)


def of_jsonschema() -> None:
    properties = {"customer": {"maxLength": 30}, "quantity": {"type": "integer", "minimum": 1}}
    each_invalid_order(lambda order: jsonschema.validate(order, {"properties": properties, "required": [*properties]}))


if __name__ == "__main__":
    for name, record in list(globals().items()):
        if name.startswith("of_"):
            library = f"python/{name.removeprefix('of_')}"
            record()
