"""Scores the grouping of errors on recordings: score.py [--verbose] [--set SET] PROGRAM RECORDING...

PROGRAM is that of examples/group.rs. The label of an exception is the cause that its recorder has provoked. Causes are compared
only within their library. A cause is merged if it shares a group with another cause, and split if it has several groups.

Each exception is scored twice: as its SDK has recorded it, and with its whole description in `exception.type` and no other text,
as some SDKs record it.
"""

import argparse
import json
import subprocess
from collections import defaultdict
from pathlib import Path

# The split was fixed before any result was seen. Do not change a rule to fit the held-out set without saying so in the manual.
TUNING = {
    *(f"python/{name}" for name in ("builtins", "pymysql", "psycopg", "requests", "anthropic", "grpc", "redis", "pydantic")),
    *(f"node/{name}" for name in ("builtins", "axios", "pg", "zod")),
    *(f"go/{name}" for name in ("builtins", "http", "pgx")),
    *(f"java/{name}" for name in ("builtins", "postgresql", "jackson", "httpclient")),
}
SETS = ("tuning", "held-out")
FORMS = {
    "as recorded": ("exception.type", "exception.message", "exception.stacktrace"),
    "all in the type": ("description", "", ""),
}

type Thrown = dict[str, str]


def groups(program: Path, grouping: int, exceptions: list[Thrown], keys: tuple[str, ...]) -> list[str]:
    texts = "".join(f"{thrown.get(key, '')}\0" for thrown in exceptions for key in keys)
    command = [str(program.resolve()), str(grouping)]
    return subprocess.run(command, input=texts.encode(), stdout=subprocess.PIPE, check=True).stdout.decode().split("\0")[:-1]


def score(exceptions: list[Thrown], found: list[str], is_verbose: bool) -> str:
    by_cause: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    by_group: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for thrown, group in zip(exceptions, found, strict=True):
        by_cause[thrown["library"], thrown["cause"]].add(group)
        by_group[thrown["library"], group].add(thrown["cause"])
    merging = {key: causes for key, causes in by_group.items() if len(causes) > 1}
    split = {key: texts for key, texts in by_cause.items() if len(texts) > 1}
    if is_verbose:
        for (library, group), causes in merging.items():
            print(f"  merged in {library}: {', '.join(sorted(causes))}\n      {group}")
        for (library, cause), texts in split.items():
            print(f"  split in {library}: {cause}", *sorted(texts), sep="\n      ")
    merged = {(library, cause) for (library, _), causes in merging.items() for cause in causes}
    return f"{len(merged):3} merged and {len(split):3} split of {len(by_cause)} causes, from {len(exceptions)} exceptions"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--verbose", action="store_true", help="print each error of the newest grouping")
    parser.add_argument("--set", choices=SETS, help="score only this set")
    parser.add_argument("program", type=Path)
    parser.add_argument("recordings", type=Path, nargs="+")
    arguments = parser.parse_args()
    recorded: list[Thrown] = [json.loads(line) for path in arguments.recordings for line in path.open()]
    groupings = [int(number) for number in subprocess.check_output([arguments.program.resolve()]).split()]
    for name in [arguments.set] if arguments.set else SETS:
        exceptions = [thrown for thrown in recorded if (thrown["library"] in TUNING) == (name == "tuning")]
        for form, keys in FORMS.items():
            for grouping in groupings:
                found = groups(arguments.program, grouping, exceptions, keys)
                result = score(exceptions, found, arguments.verbose and grouping == groupings[-1])
                print(f"{name:8}  {form:15}  grouping {grouping}: {result}")


if __name__ == "__main__":
    main()
