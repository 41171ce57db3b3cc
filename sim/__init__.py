"""The deterministic simulator: runs the agent's real state machine on simulated hosts, with randomness from one seed.

    from sim import draw, explore, play, show, shrink

    report = play(draw(17), profile="all")      # run seed 17
    show(report)                                # display its timeline in a notebook
    print(explore(range(300)))                  # run many seeds on all CPUs

These names are the public API for scripts and notebooks. See `docs/tutorial/simulator.md`.

That page lists what the seeds cannot see. These smaller gaps are covered by other tests:

- A sleeve process hangs only together with its agent. Tests with real agents cover the other case.
- Handshakes take their round trips, but have no rate limit. Unit tests cover password guesses.
- No step changes the MTU. A scripted simulation does.
- Seeds mix only this version and an imitated later one. Scripted simulations and system tests run released code.

The simulator does not run the decisions that are made outside `core/` and `crdt/`, so only unit and system tests cover
them:

- The options and key with which an agent starts: `adapters/shared/launch/decide.py`.
- Handshakes and their rate limits: `adapters/agent/mesh/`.
- The steps of a migration from Weave Net: `adapters/tools/migration/` and `adapters/agent/migration/`.
- The steps of `weave compose-up`, and what needs `--force`: `plan.py` and `risks.py` in `adapters/tools/compose/`.
- Whether a service's data may move, and the steps of the move: `adapters/tools/compose/transfer/`.
- What the host's firewall blocks, for the doctor's advice only: `datapath/checks/host_firewall/`.
- When a service's endpoint counts as down: `adapters/agent/health_checks/checker.py`.
- DNS wire formats, the order of answers, and upstream failover: `adapters/dns_server/`.
- Request rewriting in the Docker proxy: `adapters/docker_proxy/rewrite_create.py`.
- Path MTU discovery and sleeve keys: `datapath/sleeve/`.
- Breaking bridge loops: `datapath/devices/bridge_loops.py`.
- Kernel state that no plan contains: `datapath/bpf/vxlan_bypass.py`, `datapath/port_hold.py`,
  `datapath/gateway_guard.py`, and `dns_redirect.py`, `dns_relay.py`, `gateway_bridge.py`, `published_ports.py` and
  `return_path.py` in `datapath/firewall/`.

Failure detection, the Docker plugin's cleanup, a migration's DNS copies, and a Kubernetes node's uninstall and change
of cluster are decided in `core/`, but are not simulated either.

The limits that the tutorial lists are covered as follows:

- The kernel: A contract test with the eBPF programs, and `make twin`.
- Docker, and Compose's data: `make chaos`, and a generated test of moves.
- NATs: Tests with Linux's NAT.
- Partial packet loss: Tests with real agents.
- Overlapping faults: The checks at the end of a run.
- Size and time: `bench/`, and `make endurance`.
"""

from sim import actions as actions
from sim.explore.campaign import Campaign as Campaign
from sim.explore.campaign import explore as explore
from sim.generate import draw as draw
from sim.report.timeline import Picture as Picture
from sim.report.timeline import show as show
from sim.run import Report as Report
from sim.run import play as play
from sim.run import run_seed as run_seed
from sim.scenario import Expectation as Expectation
from sim.scenario import HostSpec as HostSpec
from sim.scenario import Scenario as Scenario
from sim.scenario import Step as Step
from sim.scenario_file import ScenarioError as ScenarioError
from sim.scenario_file import dump as dump
from sim.scenario_file import load as load
from sim.shrink import Shrunk as Shrunk
from sim.shrink import shrink as shrink
