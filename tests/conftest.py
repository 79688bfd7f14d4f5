"""Shared fixtures: repeatable property tests, real data files and a local S3 server."""

import atexit
import gc
import os
import pkgutil
import secrets
import signal
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from quorum.runtime.allowance import COMMAND
from quorum.runtime.environment import VARIABLES, WITHHELD, keys_in
from quorum.runtime.garbage_collection import gc_paused, tune_garbage_collector
from tests.support.realdata import MISSING_DATA, REAL_DATA
from tests.support.s3 import moto_server, new_lake
from tests.support.seaweedfs import NO_SEAWEEDFS, running_seaweedfs
from tests.support.tiers import sized

# No deadlines, so that a slow machine fails no test. `ci` draws the same examples on every run, so a failure can be
# reproduced; HYPOTHESIS_PROFILE=deep draws new ones each time and saves failures in .hypothesis.
UNTIMED = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("ci", UNTIMED, derandomize=True, database=None, max_examples=sized(40, nightly=100))
settings.register_profile("deep", UNTIMED, max_examples=5_000)
pytest.register_assert_rewrite("tests.support.projection.timeline.truth")
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "ci"))
if settings().derandomize:
    # Hypothesis also draws the literals of our imported modules. Examples would depend on which tests ran before.
    pytest.MonkeyPatch().setattr(providers, "is_local_module_file", lambda _: False)

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # as after `nohup make test &`; some tests send SIGINT
    signal.signal(signal.SIGINT, signal.default_int_handler)

# Container images often set this. Each run, and each process that a test starts, would compile its imports again.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# In the processes that start from here, the idle threads of NumPy and LightGBM would spin while other tests wait.
os.environ.setdefault("OPENBLAS_THREAD_TIMEOUT", "4")
os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")


@pytest.fixture(scope="module", autouse=True)
def _frozen_heap() -> Iterator[None]:
    """Hide what earlier modules left from the garbage collector, which would pause for seconds to search it.

    A replay asks whether anything is frozen. Python would count it all, which takes as long as a short replay.
    """
    gc.collect()
    gc.freeze()
    tune_garbage_collector(has_batches=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(gc, "get_freeze_count", lambda: 1)
        yield


def pytest_configure(config: pytest.Config) -> None:
    """Let a worker of pytest-xdist end without freeing the objects of thousands of tests, which takes ten seconds."""
    if hasattr(config, "workerinput"):
        atexit.register(os._exit, 0)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Search for no garbage among the tests and their imports, which would take a fifth of the time."""
    with gc_paused():
        return (yield)


def pytest_collection_finish() -> None:
    """Import the commands' modules now. One that was first imported during a test would keep that test's mocks."""
    if cli := sys.modules.get("quorum.cli"):
        packages = cli, import_module("quorum.streams.hosting")
        for module in (x for each in packages for x in pkgutil.walk_packages(each.__path__, f"{each.__name__}.")):
            with suppress(ModuleNotFoundError):  # not every environment has every extra
                import_module(module.name)


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Save coverage, and release the frozen objects; DuckDB would report its own as leaked."""
    if (coverage := sys.modules.get("coverage")) and (measuring := coverage.Coverage.current()):
        measuring.save()  # a worker that is slow to exit is killed
    if not hasattr(session.config, "workerinput"):
        gc.unfreeze()


@pytest.fixture(scope="session", autouse=True)
def _folders_of_the_session(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Keep fixtures that outlive a test away from the user's own keys, cache, tokens, trials and trusted code."""
    for name in keys_in(os.environ):
        del os.environ[name]
    os.environ["QUORUM_TRUST_DIR"] = str(tmp_path_factory.mktemp("trusted"))
    os.environ["QUORUM_TOKEN_DIR"] = str(tmp_path_factory.mktemp("tokens"))
    os.environ["QUORUM_PAPER_DIR"] = str(tmp_path_factory.mktemp("paper") / "session")
    os.environ["XDG_STATE_HOME"] = str(tmp_path_factory.mktemp("state") / "session")
    os.environ["QUORUM_CACHE_DIR"] = str(tmp_path_factory.mktemp("cache"))
    os.environ["QUORUM_TRIAL_LOG"] = str(tmp_path_factory.mktemp("trials") / "session")


@pytest.fixture(scope="module", autouse=True)
def _no_keys_of_earlier_modules() -> None:
    for name in keys_in(os.environ):
        del os.environ[name]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup() -> None:
    """Give each test, with the fixtures that it sets up, the allowance of one command."""
    COMMAND.reset()
    COMMAND.open()


@pytest.fixture(autouse=True)
def _state_of_the_test() -> Iterator[None]:
    """Start each test with no code trusted, no trial logged, no live book, and no broker of the developer's."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORUM_TRUST_DIR", str(Path(os.environ["QUORUM_TRUST_DIR"]) / secrets.token_hex(8)))
        patch.setenv("QUORUM_PAPER_DIR", str(Path(os.environ["QUORUM_PAPER_DIR"]).with_name(secrets.token_hex(8))))
        patch.setenv("XDG_STATE_HOME", str(Path(os.environ["XDG_STATE_HOME"]).with_name(secrets.token_hex(8))))
        patch.setenv("QUORUM_TRIAL_LOG", str(Path(os.environ["QUORUM_TRIAL_LOG"]).with_name(secrets.token_hex(8))))
        patch.setattr("quorum.user_code.consent._vouched", set())
        patch.setattr("quorum.cli.log_search._local_broker", lambda: "none")
        yield


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown() -> Generator[None]:
    """Put back the keys that a test's untrusted code has withheld, before its fixtures remove those that they set."""
    os.environ.update(dict(VARIABLES))
    WITHHELD.clear()
    return (yield)


@pytest.fixture(scope="session")
def shared_data() -> Callable[[str], Path]:
    """Return a function that finds a file in $QUORUM_DATA, and skips the test if the file is missing."""

    def find(name: str) -> Path:
        path = REAL_DATA / name
        if not path.exists():
            pytest.skip(f"{MISSING_DATA}{name}, expected at {path}")
        return path

    return find


@pytest.fixture(scope="session")
def seaweedfs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Run SeaweedFS and yield its URL."""
    with running_seaweedfs(tmp_path_factory.mktemp("seaweedfs")) as url:
        yield url


@pytest.fixture
def s3_server(request: pytest.FixtureRequest) -> str:
    """Return the URL of an S3-compatible server: moto, unless `on_servers` names another."""
    url: str = request.getfixturevalue(getattr(request, "param", "moto"))
    return url


@pytest.fixture(scope="session")
def moto() -> Iterator[str]:
    """Run a double of AWS in this process and yield its URL."""
    with moto_server() as url:
        yield url


@pytest.fixture
def s3_lake(s3_server: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> str:
    """Return a new lake on `s3_server`."""
    return new_lake(s3_server, monkeypatch, tmp_path)


PROGRAMS = {
    "no browser: ": ("browser", "CHROMIUM OR FIREFOX"),
    NO_SEAWEEDFS: ("seaweedfs", "SEAWEEDFS"),
    "no model server: ": ("model servers", "LLAMA-SERVER OR OLLAMA"),
    "not in QUORUM_CLONES": ("clones", "WHAT `python -m tests.support.clones` LISTS"),
    "needs a network namespace": ("manual", "SUPPORT FOR NETWORK NAMESPACES"),
    "needs bash": ("bash", "BASH"),
    "signs with ssh-keygen": ("ssh", "SSH-KEYGEN"),
}
"""Part of a skip's reason, to the section of the summary and the program that is missing."""


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print how many tests were skipped for missing data or a missing program, so that no one overlooks it."""
    reports = terminalreporter.getreports("skipped")
    reasons = [report.longrepr[2] for report in reports if isinstance(report.longrepr, tuple)]
    for mark, (section, program) in PROGRAMS.items():
        if count := sum(mark in reason for reason in reasons):
            terminalreporter.section(section)
            terminalreporter.write_line(f"TESTS SKIPPED BECAUSE {program} IS NOT INSTALLED: {count}")
    missed = [reason for reason in reasons if MISSING_DATA in reason]
    if missed:
        terminalreporter.section("real data")
        terminalreporter.write_line(f"TESTS SKIPPED FOR MISSING DATA: {len(missed)}; not in QUORUM_DATA={REAL_DATA}:")
        for name in sorted({reason.partition(MISSING_DATA)[2].partition(",")[0] for reason in missed}):
            terminalreporter.write_line(f"  {name}")
