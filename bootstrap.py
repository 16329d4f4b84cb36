#!/usr/bin/env python3
"""Run the `make` targets, with or without make: `python3 bootstrap.py demo`.

Requires only Python 3.11 or newer. Installs the locked dependencies into `.venv` with uv, then runs
the target. Apart from the pip and uv caches, nothing is written outside this folder.

    demo             train a digit classifier on five proplets over MQTT; state is in .roost
    up               start Roost and leave it running
    join             enroll this device with an invitation from `roost device invite`
    test             test every component and an end-to-end run (three minutes, including setup)
    changed          lint, then test what your changes affect, for five minutes: [BASE_COMMIT]
    test-all         run every test
    test-containers  test compose.yaml under Docker, after `.ci/release-check containers`
    test-javascript  build and run the tutorial's JavaScript workload (downloads jco with npm)
    test-failover    lose servers and brokers in mid-round (needs root and `make servers`)
    test-helm        install the Helm chart in a local API server (needs root and `make servers`)
    test-unlocked    run the end-to-end tests without the lock file: PYTHON [UV_OPTION...]
    release-check    run what CI leaves out: all, the named parts (see --list), or `stale` ones
    explore          run property tests with new examples (EXAMPLES=100 times the usual number)
    lint             check formatting, lint, types, import contracts and the documentation build
    coverage         run the fast tests, which must cover every line and branch of the cores
    check            run lint and coverage
    docs             serve the documentation site at http://127.0.0.1:8000
    bench            run the benchmarks
    soak             kill processes at random, then check the growth of memory and disk use
    guest            rebuild the WebAssembly guests (downloads a C compiler)
    torch            install PyTorch and Opacus for tests (CPU build: 1 GB; TORCH_BUILD=pypi: 5 GB)
    frameworks       install PyTorch, Keras, JAX, Lightning, PEFT, MLflow and Ray for tests
    vision           install timm with its own PyTorch, for the release check
    spark            install PySpark for the Spark example's tests, which also need Java (480 MB)
    servers          install SeaweedFS, Helm and the Kubernetes API server for tests (micromamba)
    engine           test the proplet with the latest Wasmtime release; run this periodically
    swift            build and test the Swift package (downloads Swift if it is missing)
    arm              run a guest, a demo and the device tests on emulated aarch64 (Debian, as root)
    clean            remove the environment, state, caches and build output

Arguments after the target are passed through: `python3 bootstrap.py up --proplets 3`.
"""
# This file must parse on any Python 3, so that old versions get a message instead of a traceback.
# ruff: noqa: S603 - it runs the project's own tools
# ruff: noqa: T201 - it prints for the user

import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parent
VENV = ROOT / ".venv"
BIN = VENV / "bin"
OLDEST_PYTHON = (3, 11)
OLDEST_UV = (0, 9, 8)  # the first with exclude-dependencies

#: Arguments of `uv sync` for users, `make test`, developers, the C compiler, the fuzzer, the
#: documentation tools and pyarrow.
USER = ("--package", "roost-cli", "--no-default-groups")
TESTER = ("--all-packages", "--no-default-groups", "--group", "test")
DEVELOPER = ("--all-packages", "--group", "dev")
COMPILER = ("--group", "guest")
FUZZER = ("--group", "fuzz")
DOCS = ("--group", "docs")
PARQUET = ("--extra", "parquet")

#: Optional packages; the tests that need them are skipped otherwise.
TORCH = ("torch==2.16.0", "opacus>=1.6,<2")
FRAMEWORKS = (
    "accelerate", "bitsandbytes==0.51.*", "flax==0.12.*", "jax==0.12.*", "keras==3.16.*",
    "lightning==2.6.*", "optax", "peft==0.22.*", "transformers==5.27.*",
    "mlflow-skinny==3.19.*", "alembic", "sqlalchemy",  # MLflow with a local database
    "ray==2.61.*",
)  # fmt: skip
VISION = ("torch==2.16.0", "torchvision==0.29.2", "timm==1.1.*")
SPARK = ("pyspark==4.3.0",)

#: The conda-forge packages of the test servers that Debian does not have.
SERVERS = ("seaweedfs", "etcd", "kubernetes-client", "kubernetes-helm", "kubernetes-server")

#: Architectures without a Wasmtime wheel.
NO_WHEELS = ("armv6l", "armv7l", "armv8l", "i386", "i686")

#: What `clean` removes, at the root and at any depth.
WRITTEN_HERE = {".venv", ".roost", "dist", "build"}
WRITTEN_ANYWHERE = {
    "__pycache__",
    ".mypy_cache",
    ".ruff_cache",
    ".pytest_cache",
    ".hypothesis",
    ".import_linter_cache",
}

#: The tests that run Wasmtime, or check the proplet's declarations of its API.
ENGINE_TESTS = ("test_worker.py", "test_module_cache.py", "test_guest.py", "test_memory.py")

CORES = os.cpu_count() or 1
PYTEST = ("-m", "pytest", "-q", "--no-header", "-p", "tests.support.progress")
# Keep each file's tests in one worker, because they may share a running site.
SIDE_BY_SIDE = ("--maxprocesses=8", "--dist=loadfile", "--no-loadscope-reorder")
ON_ALL_CORES = ("-n", "auto", *SIDE_BY_SIDE)
# Tests with real processes also wait for timers, so two workers are needed to keep a core busy.
BESIDE_WAITING_ONES = ("-n", str(CORES * 2), *SIDE_BY_SIDE)
# For each of two parts that run at once. A single worker would only add the cost of its reports.
ON_HALF_THE_CORES = ("-n", str(CORES // 2), *SIDE_BY_SIDE) if CORES // 2 > 1 else ()


def fail(message: str) -> None:
    """Exit with an error message."""
    sys.exit("error: " + message)


def run(*argv: object, folder: Path = ROOT) -> None:
    """Run a command, and exit with its exit code if it fails."""
    code = subprocess.call([str(word) for word in argv], cwd=str(folder))
    if code:
        sys.exit(code if code > 0 else 128 - code)


def run_together(**commands: "tuple[object, ...]") -> None:
    """Run commands concurrently, and exit if one has failed.

    Each line of their output is printed at once, after the name of its command.
    """

    def relay(name: str) -> int:
        argv = [str(word) for word in commands[name]]
        with subprocess.Popen(argv, cwd=str(ROOT), stdout=subprocess.PIPE) as process:
            for line in process.stdout or ():
                print(name + ": " + line.decode(errors="replace"), end="", flush=True)
        return process.returncode

    with ThreadPoolExecutor(len(commands)) as threads:
        if any(list(threads.map(relay, commands))):
            sys.exit(1)


def make_venv() -> None:
    """Create `.venv` with this Python, or report what is missing."""
    print("setting up .venv", file=sys.stderr, flush=True)
    made = subprocess.run(
        [sys.executable, "-m", "venv", str(VENV)],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=False,
    )
    if made.returncode == 0:
        return
    shutil.rmtree(str(VENV), ignore_errors=True)
    output = made.stdout.decode(errors="replace")
    if "ensurepip is not" in output or "No module named" in output:
        fail(
            "this Python cannot create virtual environments. On Debian and Ubuntu, run `apt-get "
            "install python{}.{}-venv`; elsewhere, install Python's venv module".format(
                *sys.version_info[:2]
            )
        )
    fail("python3 -m venv failed:\n" + output)


def is_recent_uv(uv: Path) -> bool:
    """Return whether this uv is recent enough for the workspace."""
    try:
        output = subprocess.check_output([str(uv), "--version"]).decode()
    except (OSError, subprocess.CalledProcessError):
        return False
    found = re.search(r"(\d+)\.(\d+)\.(\d+)", output)
    return found is not None and tuple(map(int, found.groups())) >= OLDEST_UV


def find_uv() -> Path:
    """Return the uv in .venv or on PATH; install one into .venv if neither is recent enough."""
    elsewhere = shutil.which("uv")
    for candidate in [BIN / "uv"] + ([Path(elsewhere)] if elsewhere else []):
        if is_recent_uv(candidate):
            return candidate
    if sys.version_info < OLDEST_PYTHON:
        fail(
            "Roost needs Python {}.{} or newer and this is {}.{}: run bootstrap.py with a newer "
            "one (make PYTHON=python3.14 …), or install uv, which downloads Python".format(
                *OLDEST_PYTHON, *sys.version_info[:2]
            )
        )
    if not (BIN / "pip").exists():
        shutil.rmtree(str(VENV), ignore_errors=True)
        make_venv()
    print("installing uv into .venv", file=sys.stderr, flush=True)
    wanted = "uv>=" + ".".join(map(str, OLDEST_UV))
    pip = (BIN / "python", "-m", "pip", "--disable-pip-version-check", "--quiet")
    run(*pip, "install", wanted)
    return BIN / "uv"


def check_platform() -> None:
    """Exit with a clear message on platforms where dependencies have no wheels."""
    system = platform.machine()
    if system in NO_WHEELS or sys.maxsize < 2**32:
        if system not in NO_WHEELS:  # 32-bit Raspberry Pi OS boots a 64-bit kernel
            system = "a 32-bit system, even if its kernel is " + system
        fail("no Wasmtime for " + system + ": Roost needs 64-bit aarch64 or x86-64")
    if "musl" in (sysconfig.get_config_var("SOABI") or "") and not shutil.which("cargo"):
        fail(
            "this system uses musl, as Alpine does, and some dependencies have no musl wheels: "
            "use a glibc system such as Debian, or install Rust and a C compiler to build them"
        )


def sync(*what: str) -> None:
    """Install the locked versions. Extra packages, such as uv itself, are kept."""
    check_platform()
    uv = find_uv()
    python = BIN / "python"
    quiet = () if sys.stderr.isatty() else ("--quiet",)
    os.environ["UV_PROJECT_ENVIRONMENT"] = str(VENV)
    if not (BIN / "roost").exists():
        print("installing Roost and its dependencies into .venv", file=sys.stderr, flush=True)
        if not python.exists():  # include pip, which the documentation's commands use
            # Without this choice, uv would download the Python that .python-version names.
            own = ("--python", sys.executable) if sys.version_info >= OLDEST_PYTHON else ()
            run(uv, "venv", "--quiet", "--seed", "--allow-existing", *own, VENV)
    run(uv, "sync", "--frozen", "--inexact", *quiet, "--python", python, *what)


def developer_tools() -> None:
    """Install the dependencies of the tests, the benchmarks and the guest build."""
    sync(*DEVELOPER, *COMPILER, *FUZZER, *PARQUET)
    os.environ.setdefault("ZIG_GLOBAL_CACHE_DIR", str(VENV / "zig-cache"))


def exec_roost(*argv: str) -> None:
    """Replace this process with `roost`, so that it handles Ctrl-C and sets the exit code."""
    os.chdir(str(ROOT))
    program = str(BIN / "roost")
    os.execv(program, [program, *argv])  # noqa: S606 - no shell is wanted


def members() -> "list[Path]":
    """Return the folders of all workspace members."""
    sources = [*ROOT.glob("*/src"), *ROOT.glob("libs/*/src")]
    return sorted(s.parent for s in sources if (s.parent / "pyproject.toml").exists())


def demo(args: "list[str]") -> None:
    """Run the demo."""
    sync(*USER)
    exec_roost("demo", *args)


def up(args: "list[str]") -> None:
    """Run everything until Ctrl-C."""
    sync(*USER)
    exec_roost("up", *args)


def join(args: "list[str]") -> None:
    """Enroll this device with an invitation."""
    sync(*USER)
    exec_roost("device", "join", *args)


def run_tests(*args: str) -> None:
    """Run pytest with progress reporting."""
    run(BIN / "python", *PYTEST, *args)


def test(args: "list[str]") -> None:
    """Run the quick tests and an end-to-end run."""
    os.environ.setdefault("TESTS_BEGAN", str(time.time()))
    sync(*TESTER)
    run_tests("--part", "quick", "--new-interpreters", *ON_ALL_CORES, *args)


def changed(args: "list[str]") -> None:
    """Run the static checks and the tests that the changed files select, for five minutes."""
    os.environ.setdefault("TESTS_BEGAN", str(time.time()))
    developer_tools()
    os.chdir(str(ROOT))
    python = str(BIN / "python")  # It replaces this process, so that it can clean up after Ctrl-C.
    os.execv(python, [python, "-m", "scripts.changed", *args])  # noqa: S606 - no shell is wanted


def test_all(args: "list[str]") -> None:
    """Run all tests."""
    developer_tools()
    run_tests(*BESIDE_WAITING_ONES, *args)


def test_unlocked(args: "list[str]") -> None:
    """Install the package for a given Python, without the lock file, and run the smoke tests."""
    uv = find_uv()
    with tempfile.TemporaryDirectory() as folder:
        python = Path(folder) / "bin" / "python"
        os.chmod(folder, 0o755)  # noqa: PTH101, S103 - root runs programs as another user
        run(uv, "venv", "--quiet", "--python", args[0] if args else sys.executable, folder)
        install = (uv, "pip", "install", "--no-config", "--no-sources", "--python", python)
        run(*install, *args[1:], "--requirements", "pyproject.toml")
        run(*install, "--quiet", "--no-deps", "--reinstall", ".")
        run(*install, "--quiet", "hypothesis", "psutil", "pytest", "pytest-timeout")
        run(python, "--version")
        run(python, *PYTEST, "--no-skips", "--new-interpreters", "tests/system/cli/test_smoke.py")


def release_check(args: "list[str]") -> None:
    """Run everything that CI leaves out."""
    run("bash", ROOT / ".ci" / "release-check", *args)


def explore(args: "list[str]") -> None:
    """Run the property tests with many new examples."""
    developer_tools()
    os.environ.setdefault("EXAMPLES", "100")
    run_tests("-m", "hypothesis", "--timeout=3600", *ON_ALL_CORES, *args)


def test_containers(args: "list[str]") -> None:
    """Build the images, and run compose.yaml and the demonstration under Docker."""
    sync(*DEVELOPER)
    run(BIN / "pytest", ROOT / "tests" / "deploy" / "docker_run.py", "--timeout=3600", *args)


def test_javascript(args: "list[str]") -> None:
    """Run the JavaScript part of the workload tutorial."""
    sync(*DEVELOPER)
    run_tests("tests/system/docs/test_python_workload.py", "-m", "thorough", *args)


def test_failover(args: "list[str]") -> None:
    """Test the standby server and the broker pair, on loopback and in network namespaces."""
    developer_tools()
    on_loopback = [
        *sorted((ROOT / "tests" / "system").glob("test_standby_*.py")),
        *(ROOT / "tests" / name / "test_object_storage.py" for name in ("images", "ios_bridge")),
        ROOT / "tests" / "site" / "test_move_files.py",
    ]
    in_namespaces = ["tests/system/failover", "tests/system/docs/test_cloud_vm_guide.py"]
    run_tests("-rs", *in_namespaces, *map(str, on_loopback), *args)


def test_helm(args: "list[str]") -> None:
    """Test the Helm chart against a Kubernetes API server on loopback."""
    developer_tools()
    run(BIN / "pytest", "-rs", *sorted((ROOT / "tests" / "deploy").glob("test_helm_*.py")), *args)


def lint(args: "list[str]") -> None:
    """Run all static checks."""
    sync(*DEVELOPER, *DOCS)
    run(BIN / "ruff", "format", "--check", ".")
    run(BIN / "ruff", "check", ".", *args)
    run(BIN / "lint-imports")
    for member in members():
        run(BIN / "deptry", "src", folder=member)
    mypy = (BIN / "mypy", *[member / "src" for member in members()])
    run_together(
        linux=(*mypy, "specs/generate", "scripts/changed"),
        macos=(*mypy, "--platform", "darwin", "--cache-dir", ".mypy_cache/darwin"),
        windows=(*mypy, "--platform", "win32", "--cache-dir", ".mypy_cache/win32"),
        docs=(BIN / "python", ROOT / "scripts" / "docs_site.py", "build"),
    )


def coverage(args: "list[str]") -> None:
    """Run the fast tests, and fail unless they cover the cores and protocols completely."""
    developer_tools()
    pytest = (BIN / "python", *PYTEST, "--cov", "--cov-report=", "--cov-fail-under=0", *args)
    unit = (*pytest, "--part", "unit", *ON_HALF_THE_CORES)
    # Property tests draw the same examples in every run only if they share one process.
    run_together(
        unit=("env", "COVERAGE_FILE=.coverage.unit", *unit),
        properties=("env", "COVERAGE_FILE=.coverage.properties", *pytest, "--part", "properties"),
        libraries=(BIN / "python", *PYTEST, *args, "--part", "libraries", *ON_HALF_THE_CORES),
    )
    run(BIN / "coverage", "combine", "--quiet", ".coverage.unit", ".coverage.properties")
    run(BIN / "coverage", "report")


def check(args: "list[str]") -> None:
    """Run the pre-commit checks; the fast tests also verify the generated files."""
    lint([])
    coverage(args)


def docs(args: "list[str]") -> None:
    """Serve the documentation site until Ctrl-C, rebuilding it after every edit."""
    sync("--all-packages", "--no-default-groups", *DOCS)
    python = str(BIN / "python")
    os.execv(python, [python, str(ROOT / "scripts" / "docs_site.py"), "serve", *args])  # noqa: S606


def bench(args: "list[str]") -> None:
    """Run the benchmarks and write benchmarks/results.md."""
    developer_tools()
    run(BIN / "python", "-m", "benchmarks", *args)


def soak(args: "list[str]") -> None:
    """Run both soak tests, or only `endurance`, and write their pages to benchmarks/."""
    developer_tools()
    if args[:1] == ["endurance"]:
        run(BIN / "python", "-m", "tests.system.faults.endurance", *args[1:])
        return
    run(BIN / "python", "-m", "tests.system.faults.soak", *args)
    if args in ([], ["--dry"]):  # Other options, such as --seed, repeat a run of random kills.
        soak(["endurance", *args])


def install_torch(python: Path, *args: str) -> None:
    """Install packages with PyTorch's CPU build, or with PyPI's if TORCH_BUILD is `pypi`."""
    install = [str(find_uv()), "pip", "install", "--python", str(python), *args]
    build = os.environ.get("TORCH_BUILD", "cpu")
    if build == "pypi" or subprocess.call([*install, "--torch-backend", build], cwd=str(ROOT)):
        print("installing PyTorch from PyPI (5 GB on Linux)", file=sys.stderr, flush=True)
        run(*install)
    # Write the bytecode now, because sandboxed scripts cannot.
    run(python, "-c", "import torch._dynamo")


def torch(args: "list[str]") -> None:
    """Install PyTorch. It is not locked, because its build depends on the machine."""
    developer_tools()
    install_torch(BIN / "python", *args, *TORCH)


def frameworks(args: "list[str]") -> None:
    """Install the frameworks of the recipes. They are not locked, because they need PyTorch."""
    torch(args)
    run(find_uv(), "pip", "install", "--python", BIN / "python", *args, *FRAMEWORKS)


def vision(args: "list[str]") -> None:
    """Install timm into `.venv/vision`, with the PyTorch version that its torchvision needs."""
    developer_tools()
    python = VENV / "vision" / BIN.name / "python"
    if not python.exists():
        run(BIN / "python", "-m", "venv", VENV / "vision")
    install_torch(python, *args, *VISION)


def spark(args: "list[str]") -> None:
    """Install PySpark, which only the Spark example needs."""
    developer_tools()
    run(find_uv(), "pip", "install", "--python", BIN / "python", *args, *SPARK)


def servers(args: "list[str]") -> None:
    """Install test servers from conda-forge into `.venv/servers`: all, or the given packages."""
    micromamba = shutil.which("micromamba")
    if micromamba is None:
        fail("micromamba is not on PATH; see https://mamba.readthedocs.io to install it")
    if not (BIN / "python").exists():
        make_venv()
    prefix = VENV / "servers"
    action = "install" if (prefix / "conda-meta").exists() else "create"
    channel = ("--override-channels", "--channel", "conda-forge")
    run(micromamba, action, "--yes", "--quiet", "--prefix", prefix, *channel, *(args or SERVERS))


def engine(args: "list[str]") -> None:
    """Run the Wasmtime tests with its latest release, or a given one such as `==50.0.1`."""
    sync(*DEVELOPER)
    wanted = "wasmtime" + (args[0] if args else "")
    with tempfile.TemporaryDirectory() as folder:
        where = ("--python", BIN / "python", "--target", folder)
        run(find_uv(), "pip", "install", "--quiet", "--upgrade", "--no-deps", *where, wanted)
        os.environ["PYTHONPATH"] = folder  # overrides .venv in the tests and the proplet's workers
        run(BIN / "python", "-c", "import importlib.metadata as m; print(m.version('wasmtime'))")
        run(
            BIN / "pytest",
            "-m",
            "not system",
            *[ROOT / "tests" / "proplet" / "guest" / t for t in ENGINE_TESTS],
        )


def guest(args: "list[str]") -> None:
    """Rebuild the guests from their C sources; with --check, only compare."""
    developer_tools()
    for folder in ("client-wasm", "libs/tasks", "examples"):
        run(BIN / "python", ROOT / folder / "build.py", *args)
    run(BIN / "python", ROOT / "scripts" / "swift_sources.py", *args)


def swift(args: "list[str]") -> None:
    """Build and test the Swift package for iPhone apps; download Swift if it is missing."""
    developer_tools()
    run(BIN / "python", ROOT / "scripts" / "swift_build.py", *args)


def arm(args: "list[str]") -> None:
    """Run a guest, a short demo and the fast tests of devices on an emulated aarch64 board."""
    sync(*TESTER)
    run(BIN / "python", "-m", "tests.support.emulated_arm", *args)


def clean(args: "list[str]") -> None:
    """Remove the environment, the state, caches and build output."""
    del args
    refuse_while_running()
    for name, folders, files in os.walk(str(ROOT)):
        here = Path(name)
        doomed = [f for f in folders if is_generated(here, f)]
        for folder in doomed:
            shutil.rmtree(str(here / folder))
            print("removed " + str((here / folder).relative_to(ROOT)))
        folders[:] = [f for f in folders if f not in doomed and f != ".git"]
        for file in files:
            if file == ".coverage" or file.startswith(".coverage."):
                (here / file).unlink()


def refuse_while_running() -> None:
    """Exit if Roost is running on this folder's state, which `clean` would delete."""
    try:
        lock = (ROOT / ".roost" / "lock").open("r+")  # NFS locks need write access.
    except OSError:
        return
    import fcntl  # noqa: PLC0415 - not available on Windows

    with lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            pid = lock.read().strip()
            fail("Roost is running here (pid " + pid + "): stop it with Ctrl-C, then clean")


def is_generated(parent: Path, name: str) -> bool:
    """Return whether a folder contains only files generated by Roost or its tools."""
    if parent == ROOT and name in WRITTEN_HERE:
        return True
    return name in WRITTEN_ANYWHERE or name.endswith(".egg-info")


TARGETS = {
    t.__name__.replace("_", "-"): t
    for t in (
        demo,
        up,
        join,
        test,
        changed,
        test_all,
        explore,
        test_containers,
        test_javascript,
        test_failover,
        test_helm,
        test_unlocked,
        release_check,
        lint,
        coverage,
        check,
        docs,
        bench,
        soak,
        torch,
        frameworks,
        vision,
        spark,
        servers,
        engine,
        guest,
        swift,
        arm,
        clean,
    )
}


def main() -> None:
    """Run the target that the first argument names."""
    words = sys.argv[1:]
    if os.name == "nt":
        fail(
            "this requires Linux; on Windows, use WSL. To manage a remote Roost from here, run "
            "`pip install .` in this folder, then `roost --help`"
        )
    # Container images often set this variable, which doubles startup time because every process
    # recompiles its imports. The bytecode stays in this folder, and `clean` removes it.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    if words and words[0] in TARGETS:
        try:
            TARGETS[words[0]](words[1:])
        except KeyboardInterrupt:
            sys.exit(128 + signal.SIGINT)
        return
    print(__doc__)
    sys.exit(0 if words in ([], ["help"], ["-h"], ["--help"]) else 2)


if __name__ == "__main__":
    main()
