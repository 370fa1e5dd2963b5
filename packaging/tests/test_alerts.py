"""Evaluates the alert rules with promtool, in the scenarios of alert_cases.yaml."""

import re
from pathlib import Path

import pytest
import yaml

from support import RULES, rules, run
from tools import tool

# BaseLoader keeps every value a string. Other loaders read the series `0x60` as a number.
CASES = yaml.load(Path(__file__).with_name("alert_cases.yaml").read_text(), yaml.BaseLoader)
ALERTS = rules()
JOBS = {"a": "outbox-relay", "b": "outbox-relay", "broker": "outbox-broker", "service": "billing"}


def input_series(scenario):
    base = CASES["healthy"] | (CASES["dormant"] if scenario.get("stores") == "many" else {})
    for series, values in (base | scenario["series"]).items():
        job = JOBS[re.search(r'instance="(\w+)"', series)[1]]
        yield {"series": series.replace("{", f'{{namespace="shop",job="{job}",'), "values": values}


def expected_alerts(scenario):
    """Yields the name and the labels of each alert that must fire."""
    for name, alerts in scenario.get("firing", {}).items():
        for labels in alerts if isinstance(alerts, list) else [alerts]:
            labels = {"namespace": "shop", "job": "outbox-relay"} | ALERTS[name]["labels"] | labels
            yield name, {label: value for label, value in labels.items() if value}


def sample(name, labels):
    labels = labels | {"alertname": name, "alertstate": "firing"}
    text = ",".join(f'{label}="{value}"' for label, value in labels.items())
    return {"labels": f"ALERTS{{{text}}}", "value": 1}


def test_promtool_accepts_the_rules():
    output = run(tool("promtool"), "check", "rules", "--lint-fatal", RULES)
    assert f"{len(ALERTS)} rules found" in output


@pytest.mark.parametrize("name", CASES["scenarios"])
def test_exactly_the_expected_alerts_fire(name, tmp_path):
    scenario = CASES["scenarios"][name]
    query = {
        "expr": 'ALERTS{alertstate="firing"}',
        "eval_time": scenario.get("at", "30m"),
        "exp_samples": [sample(*alert) for alert in expected_alerts(scenario)],
    }
    test = {
        "interval": "1m",
        "input_series": list(input_series(scenario)),
        "promql_expr_test": [query],
    }
    # promtool evaluates every rule at each step from time 0, so long scenarios take larger steps.
    step = "30m" if "at" in scenario else "1m"
    file = tmp_path / "test.yaml"
    document = {"rule_files": [str(RULES)], "evaluation_interval": step, "tests": [test]}
    file.write_text(yaml.safe_dump(document))
    run(tool("promtool"), "test", "rules", file)


def test_every_alert_fires_in_a_scenario_with_the_labels_that_its_text_uses():
    scenarios = CASES["scenarios"].values()
    fired = dict(alert for scenario in scenarios for alert in expected_alerts(scenario))
    assert set(fired) == set(ALERTS)
    for name, rule in ALERTS.items():
        text = rule["annotations"]["summary"] + rule["annotations"]["description"]
        assert set(re.findall(r"\$labels\.(\w+)", text)) <= set(fired[name]), name


def test_healthy_scenario_has_every_metric_of_the_rules():
    used = set(re.findall(r"\boutbox_\w+", RULES.read_text()))
    healthy = CASES["healthy"] | CASES["dormant"]
    assert used - {series.split("{")[0] for series in healthy} == set()
