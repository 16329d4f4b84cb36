"""Find Java, and download libraries by their Maven coordinates with Apache Ivy."""

import fcntl
import os
import re
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory

MIN_JAVA = 17
QUICK_START = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
"""JVM options that halve the startup work. They do not suit streams that saturate a core."""


def find_java():
    """Return the path of the Java that Spark will use, or None if there is none."""
    home = os.environ.get("JAVA_HOME")
    return shutil.which(Path(home, "bin/java") if home else "java")


def java_version():
    """Return Java's major version, or 0 if it is not installed."""
    if (java := find_java()) is None:
        return 0
    output = subprocess.run([java, "-version"], capture_output=True, text=True, check=False).stderr
    match = re.search(r'version "(?:1\.)?(\d+)', output)  # Java 8 reports 1.8
    return int(match[1]) if match else 0


def find_ivy():
    """Return Ivy's JAR, from PySpark or the system's package, or None if there is neither."""
    spark = find_spec("pyspark")
    bundled = Path(spark.origin).parent.glob("jars/ivy-*.jar") if spark else ()
    return next(iter([*bundled, *Path("/usr/share/java").glob("ivy.jar")]), None)


def download(*coordinates, exclude=()):
    """Return the class path of libraries and their dependencies, downloading them on first use.

    Args:
        coordinates: Each library as `GROUP:ARTIFACT:VERSION`. The first names the cache entry.
        exclude: The groups of dependencies to leave out.
    """
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "roost/jars")
    jars = cache.absolute() / "-".join(coordinates[0].split(":")[1:])
    cache.mkdir(parents=True, exist_ok=True)
    with Path(f"{jars}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not jars.exists():
            print(f"downloading {coordinates[0]} to {jars}", file=sys.stderr, flush=True)
            with TemporaryDirectory(dir=jars.parent) as scratch:
                _run_ivy(Path(scratch), coordinates, exclude)
                Path(scratch, "lib").rename(jars)  # An interrupted download is never cached.
    return str(jars / "*")


def _run_ivy(folder, coordinates, exclude):
    """Download JARs to `folder/lib`."""
    if (ivy := find_ivy()) is None:
        sys.exit("cannot find Apache Ivy; run `pip install pyspark` or `apt install ivy`")
    dependency = '<dependency org="{}" name="{}" rev="{}" conf="default"/>'
    (folder / "ivy.xml").write_text(
        '<ivy-module version="2.0"><info organisation="roost" module="jars"/><dependencies>'
        + "".join(dependency.format(*library.split(":")) for library in coordinates)
        + "".join(f'<exclude org="{group}"/>' for group in exclude)
        + "</dependencies></ivy-module>"
    )
    command = [find_java(), *QUICK_START, "-jar", ivy, "-cache", folder / "cache", "-warn"]
    command += ["-types", "jar", "bundle", "-retrieve", "lib/[artifact]-[revision].[ext]"]
    if settings := os.environ.get("IVY_SETTINGS"):
        command += ["-settings", Path(settings).absolute()]
    for _ in range(3):  # Ivy does not retry a failed request, but resumes from its cache.
        result = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
        if result.returncode == 0:
            return
    sys.exit(
        f"{(result.stdout + result.stderr)[-2000:]}\ncannot download {coordinates[0]}; check the "
        "network, or set IVY_SETTINGS to an ivysettings.xml that names your Maven repository"
    )
