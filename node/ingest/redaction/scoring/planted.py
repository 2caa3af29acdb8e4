"""Invents the values that the recorders plant, and writes a recording with its labels.

A recording is NAME.otlp, in which each OTLP request follows its length in four big-endian bytes. NAME.json lists the
planted secrets, and the markers: harmless values beside a secret, which must stay.
"""

import base64
import json
import random
import string
import sys
from pathlib import Path

from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.common.trace_encoder import encode_spans
from opentelemetry.sdk.resources import ProcessResourceDetector, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

ALPHANUMERIC = string.ascii_letters + string.digits


class Recording:
    """Collects the spans of this process, and remembers the values that it hands out."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.random = random.Random(name)
        self.secrets: list[str] = []
        self.markers: list[str] = []
        self.exporter = InMemorySpanExporter()
        provider = TracerProvider(resource=Resource.create({"service.name": name}))
        provider.add_span_processor(SimpleSpanProcessor(self.exporter))
        trace.set_tracer_provider(provider)
        self.tracer = trace.get_tracer("application")

    def text(self, length: int, alphabet: str = ALPHANUMERIC) -> str:
        return "".join(self.random.choices(alphabet, k=length))

    def plant(self, secret: str) -> str:
        self.secrets.append(secret)
        return secret

    def token(self, length: int = 32) -> str:
        return self.plant(self.text(length))

    def hex(self, length: int = 40) -> str:
        return self.plant(self.text(length, "0123456789abcdef"))

    def password(self) -> str:
        """A password as people choose them: a word with digits, letters alone, or a text with punctuation."""
        word = self.text(9, string.ascii_lowercase)
        return self.plant(self.random.choice([word.title() + "24", word, f"{word[:4]}!{word[4:]}_7"]))

    def pin(self) -> str:
        return self.plant("9" + self.text(7, string.digits))

    def jwt(self) -> str:
        parts = [{"alg": "HS256", "typ": "JWT"}, {"sub": self.text(8), "exp": 1_900_000_000}]
        encoded = [base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts]
        return ".".join([*encoded, self.token(43)])

    def basic(self) -> str:
        return "Basic " + self.plant(base64.b64encode(f"ada:{self.text(12)}".encode()).decode())

    def marker(self) -> str:
        self.markers.append("m" + self.text(11))
        return self.markers[-1]

    def command(self, arguments: list[str]) -> None:
        """Records the SDK's own process resource, as a program with these arguments has it."""
        sys.argv = sys.orig_argv = arguments
        provider = TracerProvider(resource=ProcessResourceDetector(include_command_args=True).detect())
        provider.add_span_processor(SimpleSpanProcessor(self.exporter))
        provider.get_tracer("application").start_span("main").end()

    def write(self, folder: Path) -> None:
        request = encode_spans(self.exporter.get_finished_spans()).SerializeToString()
        (folder / f"{self.name}.otlp").write_bytes(len(request).to_bytes(4) + request)
        (folder / f"{self.name}.json").write_text(json.dumps({"secrets": self.secrets, "markers": self.markers}))
