"""`weave compose-up --send-to`, which moves services with their data from a source host to a target host.

    source.py ─▶ offer.py ── Offer ──▶ acceptance.py ◀─ target.py       checks, while the services run
            comparison.py ─ Settings ─▶ comparison.py                   those that --force overrides
              dialogue.py ◀─ channel.py, over SSH ─▶ dialogue.py        the steps, and how to undo them
              executor.py                            executor.py        disk.py, containers.py, record.py

Begin with `dialogue.py`, which has the rules.
"""
