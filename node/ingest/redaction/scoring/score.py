"""Scores the default rules on recordings: score.py [--verbose] FILTER RECORDING...

FILTER is the program of examples/filter.rs. A recording is an .otlp file of planted.py, or an .otlp.zst file without secrets.
Equal values under the same key count once. A secret is missed if any stored value still holds it. A value is damaged if it
held no secret and has changed, or if it has lost a marker.
"""

import argparse
import json
import subprocess
from collections.abc import Iterator
from compression import zstd
from pathlib import Path
from urllib.parse import unquote

from google.protobuf.message import Message
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.common.v1.common_pb2 import KeyValue


def requests(data: bytes) -> Iterator[bytes]:
    """The trace requests of a recording. In some, a letter before each length tells traces (T) from logs (L)."""
    at = 0
    while at < len(data):
        kind = data[at : at + 1]
        at += 4 + (kind in b"TL")
        end = at + int.from_bytes(data[at - 4 : at])
        if kind != b"L":
            yield data[at:end]
        at = end


def leaves(message: Message) -> Iterator[str]:
    for field, content in message.ListFields():
        for item in content if field.is_repeated else [content]:
            yield from leaves(item) if isinstance(item, Message) else [str(item)]


def values(message: Message) -> Iterator[tuple[str, str]]:
    """The key and the text of each attribute, name and status message."""
    if isinstance(message, KeyValue):
        yield message.key, "\x1f".join(leaves(message.value))
        return
    for field, content in message.ListFields():
        for item in content if field.is_repeated else [content]:
            if isinstance(item, Message):
                yield from values(item)
            elif isinstance(item, str):
                yield field.name, item


def changes(program: Path, recording: Path) -> set[tuple[str, str, str]]:
    """Each key with its value as it was sent, and as it is stored."""
    data = recording.read_bytes()
    sent = list(requests(zstd.decompress(data) if recording.suffix == ".zst" else data))
    framed = b"".join(len(request).to_bytes(4) + request for request in sent)
    stored = requests(subprocess.run([program.resolve()], input=framed, stdout=subprocess.PIPE, check=True).stdout)
    found: set[tuple[str, str, str]] = set()
    for pair in zip(sent, stored, strict=True):
        before, after = (values(ExportTraceServiceRequest.FromString(request)) for request in pair)
        found.update((key, old, new) for (key, old), (_, new) in zip(before, after, strict=True))
    return found


def holds(text: str, planted: str) -> bool:
    return planted in text or planted in unquote(text)


def score(program: Path, recording: Path, is_verbose: bool) -> tuple[int, int, int, int]:
    """The missed secrets, the secrets that reached a span, the damaged values, and all values."""
    labels: dict[str, list[str]] = {"secrets": [], "markers": []}
    if recording.suffix == ".otlp":
        labels = json.loads(recording.with_suffix(".json").read_text())
    all_values = changes(program, recording)
    sent: set[str] = set()
    missed: set[str] = set()
    damaged = 0
    for key, old, new in sorted(all_values):
        secrets = {secret for secret in labels["secrets"] if holds(old, secret)}
        left = {secret for secret in secrets if holds(new, secret)}
        has_lost_marker = any(marker in old and marker not in new for marker in labels["markers"])
        is_damaged = has_lost_marker or (not secrets and old != new)
        if is_verbose:
            for secret in left - missed:
                at = max(new.find(secret), 0)
                print(f"  missed  {key}: {new[max(at - 90, 0) : at + 50]!r}")
            if is_damaged:
                at = next((at for at, pair in enumerate(zip(old, new)) if pair[0] != pair[1]), 0)
                print(f"  damaged {key}: {old[max(at - 60, 0) : at + 60]!r}")
        sent |= secrets
        missed |= left
        damaged += is_damaged
    return len(missed), len(sent), damaged, len(all_values)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--verbose", action="store_true", help="print each error")
    parser.add_argument("filter", type=Path)
    parser.add_argument("recordings", type=Path, nargs="+")
    arguments = parser.parse_args()
    line = "{:32} missed {:3} of {:3} secrets, damaged {:3} of {:5} values"
    scores = []
    for recording in arguments.recordings:
        scores.append(score(arguments.filter, recording, arguments.verbose))
        print(line.format(recording.name, *scores[-1]))
    print(line.format("all", *map(sum, zip(*scores))))


if __name__ == "__main__":
    main()
