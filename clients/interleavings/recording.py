"""Stores cases with PostgreSQL's events, as one line of JSON for each case."""

import json

from cases import Event, Step, parse_case


def format_record(name, case, events):
    """Returns the line for a case."""
    return json.dumps({"name": name, "case": str(case), "events": events}, sort_keys=True)


def parse_record(line):
    """Returns the name, the case and the events of a line."""
    record = json.loads(line)
    events = []
    for step, outcomes in record["events"]:
        outcomes = {name: tuple(lines) for name, lines in outcomes.items()}
        events.append(Event(Step(*step), outcomes))
    return record["name"], parse_case(record["case"]), events
