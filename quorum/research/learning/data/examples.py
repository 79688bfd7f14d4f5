"""Training examples, and the folder that holds them: one file per split, and a manifest with their digests."""

from collections import Counter
from collections.abc import Mapping, Sequence
from hashlib import sha256
from pathlib import Path
from typing import Literal, get_args

import msgspec

from quorum.connectors.models.own.short_prompt import FORM, VOTES
from quorum.runs.atomic_folder import NewFolder
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.verdicts import Action, VerdictRequested

Kind = Literal["headline", "outcome", "teacher", "concept", "explanation"]
KINDS: tuple[Kind, ...] = get_args(Kind)
VOTING: tuple[Kind, ...] = ("headline", "outcome", "teacher")
"""Kinds whose answer is a vote. The others are answered with a sentence."""
Split = Literal["train", "validation", "test"]
SPLITS: tuple[Split, ...] = get_args(Split)
MANIFEST = "manifest.json"
_ACTIONS = {token: action for action, token in VOTES.items()}


class TrainingExample(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One training example for a language model: a prompt, the answer to learn, and where both came from."""

    kind: Kind
    prompt: str
    answer: str
    source: str
    """Digest of the run's log, or of the file of labeled texts."""
    events: tuple[str, ...]
    """Ids of the events in that run, or the line in that file."""
    at: int = 0
    """Time of the question, in ns; 0 for a labeled text."""
    until: int = 0
    """Time at which the answer was known, in ns."""
    texts: tuple[str, ...] = ()
    """The texts from outside that the prompt quotes, uncut."""
    return_pct: float = 0.0
    """For an outcome: change of the price over the horizon."""
    cost_pct: float = 0.0
    """For an outcome: fees and slippage of a round trip."""
    cost_usd: float = 0.0
    """For a teacher's answer: what it cost."""
    request: VerdictRequested | None = None
    """The whole question, so that other voters can answer it. Kept only in the test split."""

    @property
    def action(self) -> Action:
        """The BUY, SELL or HOLD to learn, for the kinds of example whose answer is a vote."""
        return _ACTIONS[self.answer]


class ExamplesManifest(msgspec.Struct, frozen=True, kw_only=True):
    """The sources, split times, counts and digests of a folder of training examples. Equal inputs give equal bytes."""

    form: str = FORM
    horizon_ms: int
    sources: dict[str, str]
    """Name of each run and file, by digest."""
    validation_from: int
    test_from: int
    """Both in ns; 0 without runs."""
    dropped: dict[str, int]
    """Number of examples that are in no split, by reason."""
    counts: dict[Split, dict[Kind, int]] = {}
    sha256: dict[Split, str] = {}

    @property
    def digest(self) -> str:
        """Digest of the manifest, and so of all examples."""
        return sha256(msgspec.json.encode(self)).hexdigest()


def write_examples(
    out: Path, splits: Mapping[Split, Sequence[TrainingExample]], manifest: ExamplesManifest
) -> ExamplesManifest:
    """Write a folder of examples, and return the manifest with their counts and digests."""
    counts = {}
    digests = {}
    with NewFolder(out, (MANIFEST, *(f"{split}.jsonl" for split in SPLITS))) as new:
        for split in SPLITS:
            data = msgspec.json.Encoder().encode_lines(splits[split])
            (new.path / f"{split}.jsonl").write_bytes(data)
            found = Counter(example.kind for example in splits[split])
            counts[split] = {kind: found[kind] for kind in KINDS if found[kind]}
            digests[split] = sha256(data).hexdigest()
        manifest = msgspec.structs.replace(manifest, counts=counts, sha256=digests)
        (new.path / MANIFEST).write_bytes(msgspec.json.format(msgspec.json.encode(manifest)) + b"\n")
        new.publish()
    return manifest


def read_manifest(folder: Path) -> ExamplesManifest:
    """Read the manifest of a folder. Raises ArchiveError if this release has not written it."""
    try:
        manifest = msgspec.json.decode((folder / MANIFEST).read_bytes(), type=ExamplesManifest)
    except FileNotFoundError, NotADirectoryError, msgspec.DecodeError:
        raise ArchiveError(f"{folder}: is not a folder of examples; make one with `quorum models train data`") from None
    if manifest.form != FORM:
        raise ArchiveError(f"{folder}: has prompts of another release; run `quorum models train data` again")
    return manifest


def read_split(folder: Path, split: Split) -> list[TrainingExample]:
    """Read the examples of a split. Raises ArchiveError if its file has changed."""
    manifest = read_manifest(folder)
    path = folder / f"{split}.jsonl"
    data = path.read_bytes()
    if sha256(data).hexdigest() != manifest.sha256.get(split):
        raise ArchiveError(f"{path}: has changed since it was written; run `quorum models train data` again")
    return msgspec.json.Decoder(TrainingExample).decode_lines(data)


def sample(examples: Sequence[TrainingExample], most: Mapping[Kind, int]) -> list[TrainingExample]:
    """Thin out training examples: keep at most `most[kind]` of each kind, evenly spaced. Other kinds are kept whole."""
    chosen: list[TrainingExample] = []
    for kind in KINDS:
        found = [example for example in examples if example.kind == kind]
        count = min(len(found), most.get(kind, len(found)))
        chosen += [found[i * len(found) // count] for i in range(count)]
    return chosen
