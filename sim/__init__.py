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
"""

from __future__ import annotations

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
