"""Opens the sockets of the Docker network plugin (`docker run --net=weave`), and supervises its process."""

from pathlib import Path

from adapters.agent.children.docker_process import ORPHAN_TIMEOUT_S, DisabledProcess, DockerProcess, Sockets
from adapters.agent.children.handover import PLUGIN, PersistentProcess, module_command
from adapters.agent.part import AgentPart, Entry
from adapters.shared.docker.plugin_listener import open_listener
from adapters.shared.options.docker_plugin import PluginOptions
from adapters.shared.options.settings import Settings
from core.health.problems import Problem
from core.log_level import WriteLog


def docker_plugin(settings: Settings, log: WriteLog) -> AgentPart:
    """Return the component that runs the plugin or, if it is disabled, stops a leftover one."""
    options = settings.of(PluginOptions)
    return (
        DisabledProcess(PLUGIN, settings.runtime) if options is None else DockerPlugin(options, settings.runtime, log)
    )


class DockerPlugin(DockerProcess):
    """The Docker network plugin's process."""

    kind_when_down = Problem.DOCKER_PLUGIN_DOWN

    def __init__(self, options: PluginOptions, runtime: Path, log: WriteLog) -> None:
        command = module_command("adapters.docker_plugin", options.to_text())
        process = PersistentProcess(PLUGIN, command, runtime, alone_s=ORPHAN_TIMEOUT_S)
        super().__init__(process, "the Docker plugin", log)
        self._drivers = options.drivers

    def entry(self) -> Entry | None:
        """Return the status entry with the driver names that Docker uses."""
        first, last = self._drivers[0].name, self._drivers[-1].name
        section = {"Config": {"EnableV2": False}, "DriverName": first, "MeshDriverName": last}
        for_people = (("Service", "plugin"), ("Drivers", ", ".join(driver.name for driver in self._drivers)))
        return Entry((("Service", "plugin (legacy)"), ("DriverName", first)), "Plugin", section, for_people)

    def open_sockets(self, inherited: Sockets) -> Sockets:
        """Return the listeners. Raises: ListenError."""
        paths = [driver.socket for driver in self._drivers]
        for path in inherited:
            if path not in paths:
                Path(path).unlink(missing_ok=True)
        return {path: inherited[path] if path in inherited else open_listener(Path(path)) for path in paths}
