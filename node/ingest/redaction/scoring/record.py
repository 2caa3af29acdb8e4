"""Records the spans of one Python library: record.py LIBRARY FOLDER. `run` starts the servers that it needs.

Every connection goes to 127.0.0.1. A request for another host goes through a proxy in this process, which answers itself.
"""

import base64
import contextlib
import json
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from planted import Recording

POSTGRES, REDIS, HTTP = (int(os.environ["FIRST_PORT"]) + offset for offset in range(3))
LOCAL = f"http://127.0.0.1:{HTTP}"
for side in ("SERVER_REQUEST", "SERVER_RESPONSE", "CLIENT_REQUEST", "CLIENT_RESPONSE"):
    os.environ[f"OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_{side}"] = ".*"
os.environ["OTEL_SEMCONV_STABILITY_OPT_IN"] = "http/dup,database/dup"


class Refusal(BaseHTTPRequestHandler):
    """Answers 401, so that clients raise errors that quote the URL."""

    def do_GET(self) -> None:
        self.send_response(401)
        self.send_header("WWW-Authenticate", 'Bearer error="invalid_token", error_description="The token expired"')
        self.send_header("X-RateLimit-Remaining-Tokens", "149984")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass


def serve() -> None:
    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", HTTP), Refusal).serve_forever, daemon=True).start()


@contextlib.contextmanager
def step(r: Recording) -> Iterator[None]:
    """A span of the application, which records any exception."""
    with contextlib.suppress(Exception), r.tracer.start_as_current_span("step"):
        yield


# The tuning set.


def of_requests(r: Recording) -> None:
    import requests
    from opentelemetry.instrumentation.requests import RequestsInstrumentor

    RequestsInstrumentor().instrument()
    serve()
    session = requests.Session()
    session.trust_env, session.proxies = False, {"http": LOCAL}
    password = r.password()
    # The library makes a header of the user and the password in a URL.
    r.plant(base64.b64encode(f"ada:{password}".encode()).decode())
    calls: list[tuple[str, dict[str, str]]] = [
        (f"hooks.slack.com/services/T01AB2CD3/B04EF5GH6/{r.token(24)}", {}),
        (f"discord.com/api/webhooks/123456789012345678/{r.token(68)}?thread_id={r.marker()}", {}),
        (f"api.telegram.org/bot123456789:{r.token(35)}/sendMessage?chat_id={r.marker()}", {}),
        (f"ada:{password}@api.example/orders/{r.marker()}", {}),
        (f"api.example/v1?api_key={r.hex()}&q={r.marker()}", {}),
        (f"api.example/v1?apiKey={r.token()}&page=2", {}),
        (f"api.example/logout?id_token_hint={r.jwt()}&state={r.marker()}", {}),
        (f"s3.example/b/k?X-Amz-Signature={r.hex(64)}&X-Amz-Expires=300&versionId={r.marker()}", {}),
        (f"api.example/unlock?pin={r.pin()}&door={r.marker()}", {}),
        ("api.example/me", {"Authorization": "Bearer " + r.jwt(), "X-Request-Id": r.marker()}),
        ("api.example/me", {"Authorization": r.basic(), "Idempotency-Key": r.marker()}),
        ("api.example/me", {"Ocp-Apim-Subscription-Key": r.hex(32), "X-Api-Version": "2026-01-01"}),
        (f"api.example/list?pageToken={r.marker()}&max_tokens=200&sort_key=name&code=DE", {}),
        (f"api.example/v1/secrets/{r.marker()}/versions/3:access", {}),
    ]
    for address, headers in calls:
        with step(r):
            session.get("http://" + address, headers=headers).raise_for_status()


def of_flask(r: Recording) -> None:
    import flask
    from opentelemetry import trace
    from opentelemetry.instrumentation.flask import FlaskInstrumentor

    app = flask.Flask("shop")
    FlaskInstrumentor().instrument_app(app)

    @app.route("/<path:path>", methods=["GET", "POST"])
    def answer(path: str) -> flask.Response:
        span = trace.get_current_span()
        span.set_attribute("http.request.body", flask.request.get_data(as_text=True))
        span.set_attributes({f"app.form.{name}": value for name, value in flask.request.form.items()})
        span.set_attributes({"auth.token.expires_in": 3600, "user.has_password": True, "auth.token_type": "Bearer"})
        if path == "fail":
            access_token = flask.request.args["missing_token"]
            return flask.Response(access_token)
        response = flask.Response("ok")
        response.set_cookie("session", r.token())
        return response

    client = app.test_client(use_cookies=False)
    client.get(f"/callback?code={r.token()}&state={r.marker()}")
    client.get(f"/reset?token={r.hex()}&lang={r.marker()}")
    client.get("/me", headers={"Cookie": f"session={r.token()}; theme=dark", "X-CSRFToken": r.token()})
    client.get("/me", headers={"Cf-Access-Jwt-Assertion": r.jwt(), "Cf-Ray": r.marker(), "X-Amzn-Oidc-Data": r.jwt()})
    client.get("/me", headers={"Token": r.token(), "Referer": f"{LOCAL}/a?access_token={r.token()}"})
    client.post("/login", data={"user": r.marker(), "password": r.password(), "otp": r.pin()})
    client.post("/token", data={"grant_type": "refresh_token", "refresh_token": r.token(), "client_secret": r.token()})
    client.post("/users", json={"name": r.marker(), "newPassword": r.password(), "pin": int(r.pin()), "remember": True})
    client.get("/fail")


def of_sqlalchemy(r: Recording) -> None:
    import sqlalchemy as sql
    from opentelemetry.instrumentation.sqlalchemy import SQLAlchemyInstrumentor

    for address in ("sqlite://", f"postgresql+psycopg://postgres@127.0.0.1:{POSTGRES}/postgres"):
        engine, schema = sql.create_engine(address), sql.MetaData()
        SQLAlchemyInstrumentor().instrument(engine=engine, skip_dep_check=True)
        names = ("email", "hashed_password", "api_key", "push_token")
        users = sql.Table("users", schema, *(sql.Column(name, sql.String) for name in names))
        devices = sql.Table("devices", schema, sql.Column("id", sql.String), sql.Column("secret", sql.String))
        schema.create_all(engine)
        for statement in (
            users.insert().values(email="ada@example.com", hashed_password=r.token()),
            users.update().values(hashed_password=r.token(), api_key=r.token()).where(users.c.email == "a"),
            sql.select(users).join(devices, users.c.push_token == devices.c.id).where(devices.c.secret == r.token()),
            sql.text(f"UPDATE users SET api_key = '{r.token()}' WHERE email = '{r.marker()}'"),
            sql.text("UPDATE missing SET password = :password").bindparams(password=r.password()),
        ):
            with step(r), engine.begin() as connection:
                connection.execute(statement)
        schema.drop_all(engine)
        SQLAlchemyInstrumentor().uninstrument()


def of_psycopg(r: Recording) -> None:
    import psycopg
    from opentelemetry.instrumentation.psycopg import PsycopgInstrumentor

    PsycopgInstrumentor().instrument()
    connection = psycopg.connect(f"host=127.0.0.1 port={POSTGRES} user=postgres", autocommit=True)
    role = r.marker()
    statements: list[tuple[str, Any]] = [
        (f"CREATE ROLE {role} LOGIN PASSWORD '{r.password()}'", None),
        (f"ALTER USER {role} WITH ENCRYPTED PASSWORD '{r.password()}' VALID UNTIL 'infinity'", None),
        (f"CREATE USER MAPPING FOR {role} SERVER a OPTIONS (user 'app', password '{r.password()}')", None),
        (f"SELECT dblink_connect('host=db user={r.marker()} password={r.password()}')", None),
        (f"DROP ROLE {role}", None),
        ("CREATE TEMP TABLE accounts (id int, password text NOT NULL, token text DEFAULT 'none')", None),
        ("UPDATE accounts SET password=%s, token=%s WHERE id=%s", (r.password(), r.token(), 1)),
        ("SELECT id FROM accounts WHERE token = %(token)s AND password=md5(%(p)s)", {"token": r.token(), "p": "a"}),
        ("INSERT INTO accounts VALUES (1, 'x') ON CONFLICT (id) DO UPDATE SET password=EXCLUDED.password", None),
    ]
    for text, parameters in statements:
        with step(r):
            connection.cursor().execute(text.encode(), parameters)
    with step(r):
        psycopg.connect(f"postgresql://nobody:{r.password()}@127.0.0.1:{POSTGRES}/postgres")


def of_redis(r: Recording) -> None:
    import redis
    from opentelemetry.instrumentation.redis import RedisInstrumentor

    def with_arguments(span: Any, _client: object, arguments: list[Any], _options: object) -> None:
        span.set_attribute("app.redis.command", " ".join(map(str, arguments)))

    RedisInstrumentor().instrument(request_hook=with_arguments)
    client: Any = redis.Redis("127.0.0.1", REDIS)
    for command in (
        f"AUTH {r.password()}",
        f"AUTH {r.marker()} {r.password()}",
        f"HELLO 3 AUTH {r.marker()} {r.password()} SETNAME worker",
        f"ACL SETUSER {r.marker()} on >{r.password()} ~cache:*",
        f"CONFIG SET masterauth {r.password()}",
        f"GET auth:{r.marker()}",
        f"EXPIRE session:token:{r.marker()} 60",
        "HGET user:1 password",
    ):
        with step(r):
            client.execute_command(*command.split())


def of_process(r: Recording) -> None:
    for arguments in (
        ["app.py", "--password", r.password(), "--user", r.marker()],
        ["app.py", f"--api-key={r.token()}", "--token-file", f"/run/{r.marker()}"],
        ["celery", "--broker", f"amqp://app:{r.password()}@mq//", "--queues", r.marker()],
        ["app.py", "--no-password", r.marker(), "--max-tokens", "200", "-p", "8080"],
    ):
        r.command(arguments)
    # `false` ignores its arguments, and the error quotes them.
    for arguments in (
        ["mysql", "-uroot", f"-p{r.password()}", r.marker()],
        ["curl", "-u", f"ada:{r.password()}", "-H", f"X-Api-Key: {r.token()}", r.marker()],
        ["vault", "login", "--token", r.token()],
        ["docker", "login", "--password-stdin", r.marker()],
    ):
        with step(r):
            subprocess.run(arguments, executable="false", check=True)


# The held-out set.


def of_httpx(r: Recording) -> None:
    import httpx
    from opentelemetry.instrumentation.httpx import HTTPXClientInstrumentor

    HTTPXClientInstrumentor().instrument()
    serve()
    client = httpx.Client(proxy=LOCAL, trust_env=False)
    calls: list[tuple[str, dict[str, str]]] = [
        (f"hooks.slack.com/triggers/E01AB2CD3/6543210987654/{r.hex(32)}", {}),
        (f"shop.webhook.office.com/webhookb2/{r.text(8)}@{r.text(8)}/IncomingWebhook/{r.hex(32)}/{r.text(8)}", {}),
        (f"api.telegram.org/file/bot987654321:{r.token(35)}/photos/{r.marker()}.jpg", {}),
        (f"api.openweathermap.org/data/2.5/weather?q={r.marker()}&appid={r.hex(32)}", {}),
        (f"api.trello.com/1/boards?key={r.hex(32)}&token={r.hex(64)}&fields={r.marker()}", {}),
        (f"shop.blob.example/a/{r.marker()}?sv=2025-01-05&sp=r&sig={r.token(43)}%3D", {}),
        (f"shop.firebaseio.example/users.json?auth={r.token(40)}&orderBy={r.marker()}", {}),
        (f"mainnet.infura.io/v3/{r.hex(32)}", {}),
        ("api.example/v1/messages", {"x-api-key": "sk-" + "ant-api03-" + r.token(90), "anthropic-version": "2023-06-01"}),
        ("api.example/run", {"x-functions-key": r.token(52), "x-ms-client-request-id": r.marker()}),
        ("api.example/zones", {"X-Auth-Key": r.hex(37), "X-Auth-Email": "ada@example.com"}),
        ("api.example/v1/kv", {"X-Vault-Token": "hvs" + "." + r.token(90), "X-Vault-Namespace": r.marker()}),
        (f"api.example/delta?$skiptoken={r.marker()}&syncToken={r.marker()}&partitionKey={r.marker()}", {}),
        (f"api.example/prices?token=WETH&include_secret=false&cursor={r.marker()}", {}),
    ]
    for address, headers in calls:
        with step(r):
            client.get("http://" + address, headers=headers).raise_for_status()


def of_fastapi(r: Recording) -> None:
    import fastapi
    import pydantic
    from fastapi.testclient import TestClient
    from opentelemetry import trace
    from opentelemetry.instrumentation.fastapi import FastAPIInstrumentor

    class Signup(pydantic.BaseModel):
        email: str
        password: str = pydantic.Field(min_length=3)
        totp_code: str = ""
        token_limit: int = 4096

    app = fastapi.FastAPI()

    @app.post("/signup")
    def signup(body: Signup) -> None:
        trace.get_current_span().set_attributes({"app.body": repr(body), "app.json": body.model_dump_json()})
        Signup(email=body.email, password="")

    @app.get("/{path:path}")
    def anything(path: str, response: fastapi.Response) -> None:
        response.headers["Location"] = f"/done#access_token={r.token()}&token_type=bearer&state={r.marker()}"

    FastAPIInstrumentor.instrument_app(app)
    client = TestClient(app, raise_server_exceptions=False)
    client.post("/signup", json={"email": r.marker(), "password": r.password(), "totp_code": r.pin()})
    client.get(f"/ws?jwt={r.jwt()}&room={r.marker()}")
    client.get(f"/verify-email/{r.jwt()}")
    client.get(f"/sso?SAMLResponse={r.token(200)}&RelayState={r.marker()}")
    client.get("/me", headers={"X-Goog-IAP-JWT-Assertion": r.jwt(), "X-Goog-Authenticated-User-Id": r.marker()})
    client.get("/me", headers={"X-Forwarded-Access-Token": r.token(), "X-Forwarded-User": r.marker()})
    client.get("/me", headers={"X-MS-TOKEN-AAD-ID-TOKEN": r.jwt(), "Sec-Fetch-Mode": "cors"})
    client.get("/hook", headers={"X-Hub-Signature-256": "sha256=" + r.hex(64), "X-GitHub-Delivery": r.marker()})


def of_django(r: Recording) -> None:
    import django
    from django.conf import settings
    from opentelemetry import trace
    from opentelemetry.instrumentation.django import DjangoInstrumentor
    from opentelemetry.instrumentation.psycopg import PsycopgInstrumentor

    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres"}
    settings.configure(
        SECRET_KEY=r.token(),
        ALLOWED_HOSTS=["*"],
        ROOT_URLCONF=__name__,
        DATABASES={"default": database | {"HOST": "127.0.0.1", "PORT": POSTGRES}},
        INSTALLED_APPS=[f"django.contrib.{name}" for name in ("auth", "contenttypes", "sessions")],
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
        PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    )
    PsycopgInstrumentor().instrument()
    DjangoInstrumentor().instrument()
    django.setup()
    from django import http, test, urls
    from django.contrib import auth
    from django.core.management import call_command

    def login(request: Any) -> Any:
        trace.get_current_span().set_attributes({"app.post": str(request.POST), "app.raw": request.POST.urlencode()})
        user = auth.authenticate(username=request.POST["username"], password=request.POST["password"])
        return http.HttpResponse(user.username)

    globals()["urlpatterns"] = [urls.path("login", login)]
    call_command("migrate", verbosity=0)
    name, password = r.marker(), r.password()
    user = auth.get_user_model().objects.create_user(name, password=password)
    user.set_password(password)
    user.save()
    client = test.Client(raise_request_exception=False)
    for attempt in (password, r.password()):
        form = {"username": name, "password": attempt, "csrfmiddlewaretoken": r.token(64)}
        client.post("/login?next=/admin/", form, headers={"Cookie": f"sessionid={r.token()}"})
    with r.tracer.start_as_current_span("start") as span:
        span.set_attribute("app.settings", json.dumps({"SECRET_KEY": r.token(50), "EMAIL_HOST_PASSWORD": r.password()}))
        span.set_attributes({"env.AWS_SECRET_ACCESS_KEY": r.token(40), "env.PASSWORD_RESET_TIMEOUT": 259200})


LIBRARIES: dict[str, Callable[[Recording], None]] = {
    name.removeprefix("of_"): function for name, function in dict(globals()).items() if name.startswith("of_")
}

if __name__ == "__main__":
    library, folder = sys.argv[1:]
    recording = Recording(library)
    LIBRARIES[library](recording)
    recording.write(Path(folder))
