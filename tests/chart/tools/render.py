"""Renders the chart with all example values, by Helm 3 and Helm 4, and validates the manifests against the schemas of Kubernetes.

Does this in one process, because loading the schemas is slow. Reads one JSON object from standard input:

    helm3      path of the Helm 3 program
    helm4      path of the Helm 4 program
    chart      directory of the chart
    authmesh   path of the program, whose settings the chart's schema must contain
    versions   versions of Kubernetes, such as 1.33
    variants   further values by name, which are rendered like the examples
    bad        list of values that must be refused
    settings   list of values that the chart must refuse if and only if a node refuses the resulting configuration
    running    list of [values, list of objects that exist before the installation]
    manifests  list of files with further manifests to validate
    broken     list of invalid manifests, to test the validation

and prints one with `shapes` (manifests by example: `helm3`, `helm4` and `offline`), `variants`, `invalid`, `unknown`
(kinds without a schema), `judged` (number of validated manifests), `found` (number of errors for each of `broken`), `refusals`
(errors of both Helms for each of `bad`, or null), `settings_refused` (error of Helm 4 and the configuration for the node, for each
of `settings`), `beside` (manifests or the error for each of `running`), `lint`, `schema`, `settings` and `values_page` (expected
content of the generated files), `values` (the defaults), and `manifests` (by file name).
"""

import copy
import functools
import json
import shutil
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import jsonschema
import yaml
from kubernetes_validate import utils as kubernetes

import cluster
import schema as values_schema
import values_page

RELEASE, NAMESPACE = "orders", "prod"
CUSTOM = Path(__file__).parent / "crds"
Loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)

# The library loads the schema again for each of thousands of objects.
kubernetes.schema_contents = functools.cache(kubernetes.schema_contents)


def documents(text):
    return [document for document in yaml.load_all(text, Loader=Loader) if document]


def repeated_keys(node: yaml.Node) -> list[str]:
    """Returns the keys that occur twice in a mapping. Loading the document would hide them."""
    if isinstance(node, yaml.ScalarNode):
        return []
    if isinstance(node, yaml.SequenceNode):
        return [key for item in node.value for key in repeated_keys(item)]
    keys = [key.value for key, _ in node.value]
    return [key for key in set(keys) if keys.count(key) > 1] + [key for _, value in node.value for key in repeated_keys(value)]


class Helm:
    def __init__(self, program, chart):
        self.program, self.chart = program, chart

    def run(self, *arguments):
        # An empty home directory excludes plugins and repositories of the user.
        with tempfile.TemporaryDirectory() as home:
            # Helm ends before it has used 100 MB, so collecting garbage only costs time.
            environment = {"PATH": "/usr/bin:/bin", "HOME": home, "GOGC": "off"}
            command = [self.program, *arguments, "--namespace", NAMESPACE]
            done = subprocess.run(command, capture_output=True, text=True, env=environment)
        if done.returncode != 0:
            raise RuntimeError(done.stdout + done.stderr)
        return done.stdout

    def template(self, file: str, *options: str) -> str:
        return self.run("template", RELEASE, self.chart, "--kube-version", "1.33.0", "--values", file, *options)

    def render(self, file, *options):
        return documents(self.template(file, *options))

    def notes(self, file):
        release = self.run("install", RELEASE, self.chart, "--dry-run=client", "--output=json", "--values", file)
        return json.loads(release)["info"]["notes"]

    def lint(self, file):
        self.run("lint", self.chart, "--strict", "--values", file)


def refusal(action, file):
    try:
        action(file)
    except RuntimeError as error:
        return str(error)
    return None


def unchecked(chart, scratch):
    """Copies the chart without its checks of values. Of its manifests, the copy renders only the configuration."""
    copied = Path(scratch) / "unchecked" / Path(chart).name
    shutil.copytree(chart, copied)
    (copied / "values.schema.json").unlink()
    # The checks are called by the workload.
    for template in (copied / "templates").rglob("*.yaml"):
        if template.name != "configmap.yaml":
            template.unlink()
    (copied / "templates" / "NOTES.txt").unlink()
    return str(copied)


def configuration(helm, file):
    """Returns the authmesh.toml that the chart creates."""
    maps = [document for document in helm.render(file) if document["kind"] == "ConfigMap"]
    return next(map["data"]["authmesh.toml"] for map in maps if "authmesh.toml" in map["data"])


class Judge:
    def __init__(self, versions):
        self.versions, self.invalid, self.unknown, self.seen = versions, [], set(), set()

    def judge(self, where, document):
        text = json.dumps(document, sort_keys=True)
        if text in self.seen:
            return
        self.seen.add(text)
        kind = f"{document.get('apiVersion')} {document.get('kind')}"
        custom = CUSTOM / f"{document.get('kind', '').lower()}.json"
        if custom.is_file() and "." in document.get("apiVersion", "").split("/")[0]:
            self.custom(where, kind, document, json.loads(custom.read_text()))
            return
        for version in self.versions:
            try:
                kubernetes.validate(document, version, strict=True)
            except kubernetes.ValidationError as error:
                path = ".".join(str(part) for part in error.path)
                self.invalid.append(f"{where}: {kind} {document['metadata']['name']}, Kubernetes {version}: {path}: {error.message}")
            except kubernetes.SchemaNotFoundError:
                self.unknown.add(kind)

    def custom(self, where, kind, document, rules):
        if rules["apiVersion"] != document["apiVersion"]:
            self.invalid.append(f"{where}: {kind}: the available schema is for {rules['apiVersion']}")
            return
        body = {key: value for key, value in document.items() if key not in ("apiVersion", "kind", "metadata")}
        for error in jsonschema.Draft202012Validator(rules["schema"]).iter_errors(body):
            path = ".".join(str(part) for part in error.path)
            self.invalid.append(f"{where}: {kind} {document['metadata']['name']}: {path}: {error.message}")


def patched(patch):
    """Applies the patch for a sidecar or a member to a Deployment, as `kubectl patch` does."""
    labels = {"app": "orders"}
    deployment = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "orders"},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {"containers": [{"name": "orders", "image": "orders:1"}]},
            },
        },
    }

    def merge(into, what):
        for key, value in what.items():
            if isinstance(value, dict):
                merge(into.setdefault(key, {}), value)
            elif isinstance(value, list):
                into.setdefault(key, []).extend(item for item in value if "$patch" not in item)
            else:
                into[key] = value

    merge(deployment, copy.deepcopy(patch))
    return deployment


def check_settings(helm, lax, file):
    """Returns the error of Helm, and the configuration that the node would get regardless."""
    try:
        return [None, configuration(helm, file)]
    except RuntimeError as error:
        return [str(error), configuration(lax, file)]


def render_shape(helms, kubeconfig, file):
    online = ["--dry-run=server", "--disable-openapi-validation", "--kubeconfig", kubeconfig]
    shape = {name: helm.render(file, *online) for name, helm in helms.items()}
    offline = helms["helm3"].template(file)
    shape.update(offline=documents(offline), notes=helms["helm4"].notes(file))
    shape["repeated_keys"] = [key for node in yaml.compose_all(offline, Loader=Loader) for key in repeated_keys(node)]
    for document in shape["helm3"]:
        if "patch.yaml" in document.get("data", {}):
            key = "patch" if document["metadata"]["name"].endswith("-sidecar") else "member_patch"
            shape[key] = yaml.load(document["data"]["patch.yaml"], Loader=Loader)
    return shape


def main():
    order = json.load(sys.stdin)
    helms = {name: Helm(order[name], order["chart"]) for name in ("helm3", "helm4")}
    judge = Judge(order["versions"])
    files = {file.name.removesuffix("-values.yaml"): str(file) for file in sorted((Path(order["chart"]) / "ci").iterdir())}
    with ThreadPoolExecutor(4) as pool, tempfile.TemporaryDirectory() as scratch:
        lax = Helm(order["helm4"], unchecked(order["chart"], scratch))
        kubeconfig = f"{scratch}/kubeconfig"
        threading.Thread(target=cluster.serve(0, kubeconfig).serve_forever, daemon=True).start()

        def save(values):
            with tempfile.NamedTemporaryFile("w", dir=scratch, delete=False) as file:
                yaml.safe_dump(values, file)
            return file.name

        def refusals(action, file):
            return {name: refusal(functools.partial(action, helm), file) for name, helm in helms.items()}

        def install_beside(case):
            release, error = cluster.install(order["helm3"], order["chart"], RELEASE, NAMESPACE, *case)
            return [release and documents(release["manifest"]), error]

        variants = {name: save(values) for name, values in order["variants"].items()}
        answer = {
            "shapes": dict(zip(files, pool.map(lambda file: render_shape(helms, kubeconfig, file), files.values()))),
            "variants": dict(zip(variants, pool.map(lambda file: render_shape(helms, kubeconfig, file), variants.values()))),
            "lint": dict(zip(files, pool.map(lambda file: refusals(Helm.lint, file), files.values()))),
            "refusals": list(pool.map(lambda values: refusals(Helm.render, save(values)), order["bad"])),
            "settings_refused": list(pool.map(lambda values: check_settings(helms["helm4"], lax, save(values)), order["settings"])),
            "beside": list(pool.map(install_beside, order["running"])),
        }
    for name, shape in (answer["shapes"] | answer["variants"]).items():
        for document in shape["helm3"] + shape["offline"]:
            judge.judge(name, document)
        for key in shape.keys() & {"patch", "member_patch"}:
            judge.judge(f"{name}, patched", patched(shape[key]))
    answer["manifests"] = {Path(file).name: documents(Path(file).read_text()) for file in order["manifests"]}
    for name, found in answer["manifests"].items():
        for document in found:
            judge.judge(name, document)
    answer["found"] = []
    for document in order["broken"]:
        control = Judge(order["versions"])
        control.judge("broken", document)
        answer["found"].append(len(control.invalid))
    answer["values"] = yaml.load((Path(order["chart"]) / "values.yaml").read_text(), Loader=Loader)
    answer.update(invalid=judge.invalid, unknown=sorted(judge.unknown), judged=len(judge.seen))
    program = values_schema.described(order["authmesh"])
    answer["schema"] = values_schema.schema(program, order["chart"])
    answer["settings"] = values_schema.settings(program)
    answer["values_page"] = values_page.page(order["chart"])
    json.dump(answer, sys.stdout)


if __name__ == "__main__":
    main()
