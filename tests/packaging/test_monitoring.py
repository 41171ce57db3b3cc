"""The alert rules and the dashboard in `packaging/monitoring`, with Prometheus of Debian 12 and a real agent."""

import json
import os
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
import yaml

from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab
from tests.support import debian_root
from tests.support.download_cache import UnavailableError
from tests.support.labs import consensus, lab_file
from tests.support.timeouts import TIMEOUT_S

WHY_NOT = debian_root.why_none()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"ALERTS AND DASHBOARD ARE NOT TESTED: {WHY_NOT}")
DIRECTORY = Path(__file__).parents[2] / "packaging" / "monitoring"
RULES = DIRECTORY / "weavenet.rules.yaml"
ALERTS = yaml.safe_load(RULES.read_text())["groups"][0]["rules"]
DASHBOARD = json.loads((DIRECTORY / "grafana-dashboard.json").read_text())
LAB = lab_file(f"wnm{os.getpid()}", "A", launch=consensus(1))
TWO_HOURS = "x120"
HEALTHY = {
    'up{job="weave", instance="a"}': "1",
    'weave_facts{job="weave", instance="a"}': "9",
    'weave_facts{job="weave", instance="b"}': "9",
    'weave_connections{job="weave", instance="a", state="established"}': "1",
    'weave_connections{job="weave", instance="b", state="established"}': "1",
    'weave_connections{job="weave", instance="a", state="failed"}': "1",
    'weave_link_loss_ratio{job="weave", instance="a", nickname="b"}': "0.017",
    'weave_link_round_trip_seconds{job="weave", instance="a", nickname="b"}': "0.3",
    'weave_ipam_pending_allocates{job="weave", instance="a"}': "0",
    'weave_ipam_pending_claims{job="weave", instance="a"}': "0",
    'weave_range_ips{job="weave", instance="a", range="r", state="total"}': "100",
    'weave_range_ips{job="weave", instance="b", range="r", state="total"}': "100",
    'weave_range_ips{job="weave", instance="a", range="r", state="local-used"}': "45",
    'weave_range_ips{job="weave", instance="b", range="r", state="local-used"}': "45",
    'weave_ipam_unreachable_count{job="weave", instance="a"}': "0",
    'weave_alarms{job="weave", instance="a"}': "0",
    'weave_projects{job="weave", instance="a", state="stopped"}': "1",
    'weave_projects{job="weave", instance="a", state="down"}': "0",
    'weave_kernel_troubles{job="weave", instance="a"}': "0",
    'weave_services_silent{job="weave", instance="a"}': "0",
    'weave_sleeve_deaths_total{job="weave", instance="a"}': "1",
}
"""The time series of a healthy network with one relayed host, each with its constant value."""
FAULTS = {
    "WeaveAgentDown": {'up{job="weave", instance="a"}': "0"},
    "WeaveIsolated": {'weave_connections{job="weave", instance="a", state="established"}': "0"},
    "WeaveConnectionFails": {'weave_problems{job="weave", instance="a", check="peers", kind="peer-unreachable"}': "1"},
    "WeaveLinkLosesPackets": {'weave_link_loss_ratio{job="weave", instance="a", nickname="b"}': "0.03"},
    "WeaveLinkSlow": {'weave_link_round_trip_seconds{job="weave", instance="a", nickname="b"}': "0.02+0.002"},
    "WeaveRequestsWait": {'weave_ipam_pending_claims{job="weave", instance="a"}': "1"},
    "WeaveAddressesRunOut": {'weave_range_ips{job="weave", instance="b", range="r", state="local-used"}': "46"},
    "WeaveOwnerUnreachable": {'weave_ipam_unreachable_count{job="weave", instance="a"}': "1"},
    "WeaveAlarm": {'weave_alarms{job="weave", instance="a"}': "1"},
    "WeaveProjectUnhealthy": {'weave_projects{job="weave", instance="a", state="down"}': "1"},
    "WeaveKernelTrouble": {'weave_kernel_troubles{job="weave", instance="a"}': "1"},
    "WeaveServiceSilent": {'weave_services_silent{job="weave", instance="a"}': "1"},
    "WeaveSleeveDies": {'weave_sleeve_deaths_total{job="weave", instance="a"}': "0+1"},
}
"""For each alert, the changes that must make it fire, and no other alert."""


@pytest.fixture(scope="module")
def programs() -> Path:
    """Return the directory with Prometheus and promtool."""
    try:
        return debian_root.prometheus() / "usr" / "bin"
    except UnavailableError as error:
        pytest.skip(f"ALERTS AND DASHBOARD ARE NOT TESTED: {error}")


@pytest.fixture(scope="module")
def lab(programs: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """A host with an agent, and a Prometheus that has loaded the rules and scraped the agent."""
    directory = tmp_path_factory.mktemp("prometheus")
    settings = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(RULES)],
        "scrape_configs": [{"job_name": "weave", "static_configs": [{"targets": ["127.0.0.1:6782"]}]}],
    }
    (directory / "prometheus.yml").write_text(yaml.safe_dump(settings))
    options = (f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/data")
    with Lab(parse(LAB)) as running_lab:
        process = running_lab.start("A", str(programs / "prometheus"), *options, "--web.listen-address=127.0.0.1:9090")
        try:
            deadline = time.monotonic() + TIMEOUT_S
            while not query(running_lab, "weave_facts") or any(
                alert["health"] != "ok" for alert in alerts(running_lab)
            ):
                assert time.monotonic() < deadline, alerts(running_lab)
                time.sleep(0.2)
            yield running_lab
        finally:
            process.kill()
            process.wait()


def get(lab: Lab, url: str) -> str:
    return lab.run("A", "curl", "--silent", "--max-time", "10", url).stdout


def query(lab: Lab, expression: str) -> list[Any]:
    """Return the result of a PromQL query; empty until Prometheus is up."""
    body = get(lab, f"http://127.0.0.1:9090/api/v1/query?query={quote(expression)}")
    if not body.startswith("{"):
        return []
    response = json.loads(body)
    assert response["status"] == "success", f"{expression}: {response}"
    samples: list[Any] = response["data"]["result"]
    return samples


def alerts(lab: Lab) -> list[Any]:
    groups = json.loads(get(lab, "http://127.0.0.1:9090/api/v1/rules"))["data"]["groups"]
    return [rule for group in groups for rule in group["rules"]]


def panels(kind: str = "") -> list[str]:
    """Return the expressions of the dashboard, or of one kind of panel, as Grafana would send them."""
    selected = [panel for panel in DASHBOARD["panels"] if kind in ("", panel["type"])]
    expressions = [target["expr"] for panel in selected for target in panel["targets"]]
    values = {"$job": "weave", "$instance": ".*", "$__rate_interval": "1m"}
    for name, value in values.items():
        expressions = [expression.replace(name, value) for expression in expressions]
    return expressions


def test_each_alert_fires_only_for_its_own_condition(programs: Path, tmp_path: Path) -> None:
    assert [alert["alert"] for alert in ALERTS] == list(FAULTS)
    cases = []
    for name, changes in {"": {}, **FAULTS}.items():
        values = {**HEALTHY, **changes}
        series = [
            {"series": text, "values": f"{value if '+' in value else value + '+0'}{TWO_HOURS}"}
            for text, value in values.items()
        ]
        fires = [{"labels": f'{{alertname="{name}"}}', "value": 1}] if name else []
        firing = 'count by (alertname) (ALERTS{alertstate="firing"})'
        expression_test = {"expr": firing, "eval_time": "2h", "exp_samples": fires}
        cases.append({"interval": "1m", "input_series": series, "promql_expr_test": [expression_test]})
    (tmp_path / "cases.yaml").write_text(yaml.safe_dump({"rule_files": [str(RULES)], "tests": cases}))
    command = (programs / "promtool", "test", "rules", tmp_path / "cases.yaml")
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def test_rules_and_panels_use_only_metrics_that_the_agent_exports(lab: Lab) -> None:
    exported = set(re.findall(r"^# TYPE (\w+)", get(lab, "http://127.0.0.1:6782/metrics"), re.MULTILINE))
    used = set(re.findall(r"\b(?:weave|process)_\w+", " ".join([*panels(), *(alert["expr"] for alert in ALERTS)])))
    assert used <= exported


def test_new_host_has_data_in_every_stat_panel_and_no_active_alert(lab: Lab) -> None:
    assert [alert["name"] for alert in alerts(lab) if alert["state"] != "inactive"] == []
    stat_expressions = panels("stat")
    assert len(stat_expressions) == 6
    for expression in panels():
        samples = query(lab, expression)
        assert samples or expression not in stat_expressions, expression
