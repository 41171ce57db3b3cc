"""Opens the project in the current directory for one run of `weave compose-up`."""

from adapters.shared.command_line import Failure
from adapters.shared.polling import polls
from adapters.tools.compose import agent, env_update
from adapters.tools.compose.engine import Compose, Daemon
from adapters.tools.compose.files import ENV, ProjectFiles, check_size, enter_project_directory, read_declaration
from adapters.tools.compose.host_directory import host_file
from adapters.tools.compose.output import note
from adapters.tools.compose.plan import Plan, Request, plan_undo, plan_up
from adapters.tools.compose.runner import Runner
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.survey import Surveyor, read_project

VERDICT_S, POLL_S = 10.0, 0.25
"""How long the agent may take to see that a volume or a directory has changed, and the pause between two plans."""


class Workspace:
    """A project with its files, Compose and Docker. Raises: Failure, ComposeError, AgentError, OSError."""

    def __init__(self, compose: Compose, *, is_dry_run: bool) -> None:
        self.compose, self.daemon = compose, Daemon()
        enter_project_directory()
        if is_dry_run and env_update.is_interrupted(ENV):
            raise Failure(f"an earlier run was interrupted while it wrote {ENV}: repeat it, without --dry-run")
        note(*env_update.recover(ENV))
        self.files = ProjectFiles(compose)
        self.project = read_project(compose, self.files.own)
        if self.project.is_partial:
            note("all profiles together are invalid, so only the services of those in COMPOSE_PROFILES are placed")
        self.transfer_file = host_file(self.project.name).with_suffix(".transfer")
        """It exists while a move from this host is unfinished."""
        self._surveyor = Surveyor(compose, self.daemon, self.files, self.project)

    def plan_up(self, request: Request) -> tuple[Plan, Situation]:
        """Plan a placement for the current state. After `down --volumes`, the agent may still lack the event."""
        for _ in polls(VERDICT_S, POLL_S):
            situation = self._surveyor.situation(agent.hosts())
            published = agent.published(read_declaration(self.project.name))
            plan = plan_up(self.project, situation, request, published)
            if not plan.awaits_agent:
                break
        if plan.contents.declaration is not None:
            check_size(plan.contents.declaration)
        return plan, situation

    def plan_undo(self, request: Request) -> tuple[Plan, Situation]:
        """Plan the return to Docker's own networks."""
        situation = self._surveyor.situation([])
        return plan_undo(self.project, situation, request, agent.policies()), situation

    def runner(self, situation: Situation) -> Runner:
        """Return what executes the steps of a plan."""
        return Runner(self.compose, self.daemon, self.files, self.project, situation.me)
