"""Runs the chart's life cycle scenarios with Helm 3 and Helm 4. See README.md."""

import argparse
import os
import secrets
import subprocess
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

# The folder of `conda`, which the imports below need.
sys.path.append(str(Path(__file__).resolve().parents[1] / "support/tools"))

import conda
from harness.namespace import REPOSITORY, Namespace
from harness.release import Release
from rig.images import AUTHMESH_REPOSITORY
from scenarios import SCENARIOS, Scenario
from scenarios.members import crashing_member, embedded_member


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="cargo xtask kubernetes", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="SCENARIO", help="run only the scenarios whose name contains this")
    parser.add_argument("--list", action="store_true", help="list the scenarios")
    parser.add_argument("--helm", type=int, choices=(3, 4), help="use only this major version of Helm")
    parser.add_argument("--jobs", type=int, default=4, help="how many scenarios run at once (default: 4)")
    parser.add_argument("--chart", type=Path, default=REPOSITORY / "helm/authmesh", help="test another chart")
    parser.add_argument(
        "--image",
        metavar="REPOSITORY",
        help="use kubectl's current cluster, which must be able to pull this image, instead of starting one",
    )
    options = parser.parse_args()
    for name in options.names:
        if not any(name in scenario.__name__ for scenario in SCENARIOS):
            parser.error(f"no scenario matches {name}: see --list")
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    options.scenarios = [each for each in SCENARIOS if any(name in each.__name__ for name in options.names or [""])]
    binaries = {"AUTHMESH_BIN": "the authmesh binary"}
    if {embedded_member, crashing_member} & set(options.scenarios):
        binaries["AUTHMESH_EXAMPLE_BIN"] = "the binary of docs/examples/service.rs"
    for variable, description in binaries.items():
        # The rig has another working directory.
        os.environ[variable] = os.path.realpath(os.environ.get(variable, ""))
        if not (options.list or options.image or Path(os.environ[variable]).is_file()):
            parser.error(f"{variable} must be the path of {description}")
    return options


def run_scenario(scenario: Scenario, helm_version: int, options: argparse.Namespace) -> bool:
    started, failure = time.monotonic(), ""
    with tempfile.TemporaryDirectory() as scratch:
        name = f"{scenario.__name__.replace('_', '-')}-{helm_version}-{secrets.token_hex(2)}"
        namespace = Namespace(name, helm_version, Path(scratch))
        try:
            namespace.create()
            scenario(Release(namespace, options.chart.resolve(), options.image))
        except Exception:
            failure = f"\n{traceback.format_exc()}{namespace.kubectl('get', 'pods', '--output=wide')}"
        finally:
            namespace.delete()
    verdict, seconds = "FAILED" if failure else "ok", time.monotonic() - started
    print(f"{verdict:6} {scenario.__name__}, Helm {helm_version} ({seconds:.0f} s){failure}", flush=True)
    return not failure


def run_in_rig() -> int:
    """Starts a control plane, and runs this program again next to it."""
    environment = os.environ | {
        "PYTHONPATH": os.pathsep.join(str(REPOSITORY / "tests" / folder) for folder in ("kubernetes", "support/tools")),
    }
    command = [sys.executable, "-m", "rig", sys.executable, *sys.argv, f"--image={AUTHMESH_REPOSITORY}"]
    return subprocess.run(command, env=environment, check=False).returncode


def main() -> int:
    options = parse_arguments()
    scenarios: list[Scenario] = options.scenarios
    if options.list:
        for scenario in scenarios:
            print(f"{scenario.__name__:36} {scenario.__doc__}")
        return 0
    helm_versions = [options.helm] if options.helm else [3, 4]
    try:
        for program in ("kubectl", *(f"helm{version}" for version in helm_versions)):
            conda.find(program)
    except conda.MissingProgramError as error:
        print(error, file=sys.stderr)
        return 2
    if not options.image:
        return run_in_rig()

    started = time.monotonic()
    with ThreadPoolExecutor(options.jobs) as pool:
        runs = [pool.submit(run_scenario, each, version, options) for version in helm_versions for each in scenarios]
    passed = sum(run.result() for run in runs)
    print(f"{passed} of {len(runs)} passed in {time.monotonic() - started:.0f} s")
    return 0 if passed == len(runs) else 1


if __name__ == "__main__":
    sys.exit(main())
