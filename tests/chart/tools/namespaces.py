"""Repeats the cases of alerts_test.yaml for two releases of one name, in two namespaces that one Prometheus scrapes.

    python3 namespaces.py HELM CHART FOLDER

writes rules and test files for `promtool test rules` into the folder, and prints the names of the test files. Each case
runs in `prod`, beside the healthy release in `staging`. It must raise its alerts in `prod`, and none in `staging`.
"""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

BROKEN, HEALTHY = "prod", "staging"
HEALTHY_CASE = "a healthy release"

Object = dict[str, Any]
Labels = dict[str, str]


class Release:
    def __init__(self, helm: str, chart: Path, namespace: str) -> None:
        command = [helm, "template", "orders", str(chart), f"--namespace={namespace}", "--kube-version=1.33.0"]
        text = subprocess.check_output([*command, f"--values={chart}/ci/redis-mtls-values.yaml"], text=True)
        specs = {found["kind"]: found.get("spec") for found in yaml.safe_load_all(text) if found}
        self.namespace = namespace
        self._rules: list[Object] = specs["PrometheusRule"]["groups"][0]["rules"]
        [self._endpoint] = specs["ServiceMonitor"]["endpoints"]

    def group(self, alerts: set[str]) -> Object:
        """Returns the rules of these alerts. The cases do not cover the annotations."""
        rules = [rule | {"annotations": {}} for rule in self._rules if rule["alert"] in alerts]
        return {"name": self.namespace, "rules": rules}

    def scrape(self, labels: Labels) -> Labels:
        """Returns the labels under which Prometheus stores a series of this release.

        The target's labels are those of `generateServiceMonitorConfig` in the Prometheus Operator's promcfg.go.
        """
        if labels["job"] == "other":
            return labels | {"namespace": self.namespace}
        pod = labels.get("pod") or labels["node"]
        target = {
            "namespace": self.namespace,
            "service": "orders-authmesh",
            "pod": pod,
            "container": "authmesh",
            "endpoint": self._endpoint["port"],
            "instance": f"{pod}.{self.namespace}:8400",
        }
        target |= {rule["targetLabel"]: rule["replacement"] for rule in self._endpoint["relabelings"]}
        # A case also names the job and the pod, which nodes do not export.
        exported = {name: value for name, value in labels.items() if name not in ("job", "pod")}
        return {f"exported_{name}" if name in target else name: value for name, value in exported.items()} | target

    def series(self, case: Object) -> list[Object]:
        scraped = []
        for series in case["input_series"]:
            metric, selector = series["series"].split("{")
            labels = self.scrape(dict(re.findall(r'(\w+)="([^"]*)"', selector)))
            selector = ", ".join(f'{name}="{value}"' for name, value in labels.items())
            scraped.append(series | {"series": f"{metric}{{{selector}}}"})
        return scraped


def beside_healthy_release(case: Object, broken: Release, healthy_series: list[Object]) -> Object:
    for check in case["alert_rule_test"]:
        for alert in check["exp_alerts"]:
            labels = alert["exp_labels"]
            # An alert that does not aggregate has all labels of its series.
            if "job" in labels:
                del labels["namespace"]
                alert["exp_labels"] = broken.scrape(labels)
    return case | {"input_series": broken.series(case) + healthy_series}


def main() -> None:
    helm, chart, folder = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])
    broken, healthy = Release(helm, chart, BROKEN), Release(helm, chart, HEALTHY)
    suite = yaml.safe_load((chart / "alerts_test.yaml").read_text())
    cases = {case["name"]: case for case in suite["tests"]}
    healthy_series = healthy.series(cases.pop(HEALTHY_CASE))

    # A file for each case, because promtool would evaluate all rules at every step of every case.
    for number, case in enumerate(cases.values()):
        alerts = {check["alertname"] for check in case["alert_rule_test"]}
        rules_file, test_file = f"rules-{number}.yaml", f"test-{number}.yaml"
        (folder / rules_file).write_text(json.dumps({"groups": [broken.group(alerts), healthy.group(alerts)]}))
        test = beside_healthy_release(case, broken, healthy_series)
        (folder / test_file).write_text(json.dumps(suite | {"rule_files": [rules_file], "tests": [test]}))
        print(test_file)


if __name__ == "__main__":
    main()
