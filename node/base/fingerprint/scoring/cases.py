"""The faults that the recorders of all languages provoke, by cause. Each is provoked once for each row of VALUES."""

from typing import NamedTuple


class Values(NamedTuple):
    name: str
    number: int
    id: str
    address: str


VALUES = [
    Values("ann", 7, "3f2a9c1e-77b0-4d1c-9a55-0c1de2f4a6b8", "192.0.2.17"),
    Values("Bob Meyer", 4711, "req_011CQx7hGtRbQwXzLmNpKv", "2001:db8::beef"),
    Values("the red running shoes", 250000, "deadbeefcafe", "2001:db8:a:b:c:d:e:f"),
    Values("Zoë", 12, "A-17", "fe80::ab:cdff:fe00:1"),
]

SCHEMA = """
CREATE TABLE users (id INT PRIMARY KEY, login VARCHAR(40) NOT NULL, email VARCHAR(60), age INT,
  CONSTRAINT login_key UNIQUE (login), CONSTRAINT email_key UNIQUE (email), CONSTRAINT adult CHECK (age > 17));
CREATE TABLE orders (id INT PRIMARY KEY, user_id INT, CONSTRAINT owner FOREIGN KEY (user_id) REFERENCES users (id));
""" + "".join(f"INSERT INTO users VALUES ({row.number}, '{row.name}', '{row.address}', 30);\n" for row in VALUES)

SQL = {
    "duplicate login": "INSERT INTO users VALUES ({number} + 1, '{name}', NULL, 30)",
    "duplicate email": "INSERT INTO users VALUES ({number} + 1, '{id}', '{address}', 30)",
    "duplicate id": "INSERT INTO users VALUES ({number}, '{id}', NULL, 30)",
    "no login": "INSERT INTO users VALUES ({number} + 1, NULL, '{id}', 30)",
    "too young": "INSERT INTO users VALUES ({number} + 1, '{id}', NULL, 3)",
    "no such user": "INSERT INTO orders VALUES ({number}, {number} + 1)",
    "too long": "INSERT INTO users VALUES ({number} + 1, REPEAT('{name}', 30), NULL, 30)",
    "not a number": "INSERT INTO users VALUES ({number} + 1, '{id}', NULL, '{name}')",
    "out of range": "INSERT INTO orders VALUES ({number}000000000000, NULL)",
    "no column price": "SELECT price FROM users WHERE id = {number}",
    "no column total": "SELECT total FROM users WHERE id = {number}",
    "no table carts": "SELECT * FROM carts WHERE id = {number}",
    "no table coupons": "SELECT * FROM coupons WHERE id = {number}",
    "syntax": "SELECT * FROM users WHERE AND login = '{name}'",
    "ambiguous": "SELECT id FROM users, orders WHERE login = '{name}'",
    "several rows": "SELECT (SELECT login FROM users), '{name}'",
}
POSTGRES = SQL | {
    "bad network": "SELECT '{address}/200'::cidr",
    "banned address": "DO $$ BEGIN RAISE 'client {address} is banned'; END $$",
}
MYSQL = SQL | {
    "timeout": "SET STATEMENT max_statement_time = 0.001 FOR SELECT COUNT(*) FROM seq_1_to_900000000 WHERE seq + {number} < 0",
    "banned address": "SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'client {address} is banned'",
}
# The arguments are separated by `|`. The key `text` holds a word.
REDIS = {
    "wrong type": "LPUSH|text|{name}",
    "not a number": "INCRBY|text|{number}",
    "unknown command": "JSON.GET|cart:{number}|{name}",
    "no script": "EVALSHA|{number:040x}|0",
    "arguments": "HSET|{name}",
    "no group": "XREADGROUP|GROUP|mail|{id}|STREAMS|orders:{number}|>",
    "no key": "RENAME|{id}|{name}",
}


class Refusal(NamedTuple):
    """An answer of the mock API. `kind` is the coarse class of the error, which several causes share."""

    status: int
    kind: str
    message: str


API = {
    "prompt too long": Refusal(400, "invalid_request_error", "prompt is too long: {number} tokens > 200000 maximum"),
    "no credit": Refusal(400, "invalid_request_error", "Your credit balance is too low to access the API."),
    "bad tool": Refusal(400, "invalid_request_error", "tools.{number}.input_schema: Field required"),
    "unknown user": Refusal(400, "invalid_request_error", "The user '{name}' doesn't exist."),
    "locked user": Refusal(400, "invalid_request_error", 'The user "{name}" is locked.'),
    "bad file": Refusal(400, "invalid_request_error", "Couldn't read the file \"{name}\": it's not an image"),
    "address denied": Refusal(403, "permission_error", "Requests from {address} are not allowed"),
    "key revoked": Refusal(403, "permission_error", "The key {id} was revoked"),
    "request rate": Refusal(429, "rate_limit_error", "Rate limit reached for requests. Try again in {number}ms."),
    "token rate": Refusal(429, "rate_limit_error", "Rate limit reached for tokens. Try again in {number}ms."),
    "overloaded": Refusal(503, "api_error", "Overloaded"),
    "maintenance": Refusal(503, "api_error", "Maintenance"),
    "upstream refused": Refusal(503, "api_error", "upstream [{address}]:{number} refused the connection"),
}
