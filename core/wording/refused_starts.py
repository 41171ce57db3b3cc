"""Words why a container of a Compose project may not run, for Docker's error, the log and the views."""

from core.wording.lists import abridged_set
lazy from core.facts.types import RefusalRecord

REFUSED = "weavenet refuses to start"
"""Docker's error contains this, which is how the plugin and the agent recognise it."""
COMPOSE_UP = "run 'weave compose-up' in the project's directory"


def refusal_reason(refusal: RefusalRecord) -> str:
    """Return a sentence. A later version may publish a verdict that this one does not know."""
    service, subjects = refusal.service, abridged_set(refusal.subjects)
    match refusal.verdict:
        case "not-placed" if subjects:
            return f"{service} has its data on {subjects}, and would get a second, separate copy"
        case "not-placed":
            return f"{service} has data and is not placed yet, so each host would get its own copy"
        case "taken":
            return f"{service} has moved to {subjects}, so the data on this host is outdated"
        case "no-storage":
            return f"{service} would run without its data, which was in {subjects}"
    return f"{service} may not run here"


def refusal_advice(refusal: RefusalRecord) -> str:
    """Return what to do on the container's host. It changes no data, wherever it is pasted."""
    match refusal.verdict:
        case "not-placed":
            return f"{COMPOSE_UP}, and do not use 'docker compose -f'"
        case "no-storage":
            then = "and it starts by itself" if refusal.resumes else "and start it again"
            return f"mount the disk that has it, {then}; if the data is gone, {COMPOSE_UP}, which shows what to do"
    return f"{COMPOSE_UP}, which shows what to do"
