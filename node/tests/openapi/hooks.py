"""What schemathesis cannot be told in its configuration."""

import schemathesis

# A policy file is described as a string.
schemathesis.serializer.alias("application/toml", "text/plain")


@schemathesis.hook.apply_to(operation_id="admit")
def map_case(context: schemathesis.HookContext, case: schemathesis.Case) -> schemathesis.Case:
    """Gives some valid requests names that exist, so that grants are given, and then released and extended."""
    is_valid = case.meta is not None and case.meta.generation.mode.is_positive
    if is_valid and isinstance(case.body, dict) and len(case.body) % 2 == 0:
        times = {name: value for name, value in case.body.items() if name.endswith("_ms")}
        case.body = {"target": "fuzz/a", "cost": {"requests": 1}, **times}
    return case


@schemathesis.hook.apply_to(operation_id="removeMember")
def filter_case(context: schemathesis.HookContext, case: schemathesis.Case) -> bool:
    """Keeps the cluster whole. Schemathesis takes the text "1" for an invalid id, but in a query it is the number."""
    given = (case.query or {}).get("node_id")
    return not {str(it) for it in (given if isinstance(given, list) else [given])} & {"1", "2", "3"}
