"""Compares the cost of weavenet's encryption with that of WireGuard and of Docker's overlay, in instructions.

    python -m tests.machines.encryption_benchmark [GUEST ...]

It needs root and `./setup.sh .venv machines`, but no KVM. Each guest takes some minutes, and runs
`bench/instruction_counts.py`. The logs and results stay in `bench/results/GUEST/`.

ESP and the sleeve run with each of their ciphers. The benchmark fails if weavenet has chosen a clearly worse one.

The guests have MTU-sized packets, GRO and Docker's netfilter hooks, and each value is the median of three rounds.
`docs/reference/figures.md` has the results with AES instructions. These are the results of version 0.16 without them,
relative to weavenet's ESP with ChaCha20-Poly1305:

                                                      TCP             64-byte datagram    Round trip
    weavenet, ESP, in instructions                    83.2 per byte   69,000              132,000
    weavenet, ESP with `esp4_offload`                 0.87            0.89                0.92
    weavenet, encrypted sleeve                        0.73            0.57                1.09
    An overlay configured like Docker's               1.83            0.99                1.03
    Kernel WireGuard                                  1.09            0.71                0.94
    Kernel WireGuard, threads scheduled in batches    0.86            0.62                1.00

On Linux 6.12, `esp4_offload` sometimes adds about 45 instructions per TCP byte.
"""

import json
import sys
from pathlib import Path

from bench.instruction_counts import ESP, FORCED
from bench.networks import compile_c
from tests.support import debian_root, guest
from tests.support.download_cache import UnavailableError

BENCH = Path(__file__).parents[2] / "bench"
GUESTS = {
    "debian13": ("trixie", guest.WITH_AES),
    "debian13-no-avx": ("trixie", guest.WITHOUT_AVX),
    "debian13-no-aes": ("trixie", guest.WITHOUT_AES),
    "debian12": ("bookworm", guest.WITH_AES),
    "debian12-no-avx": ("bookworm", guest.WITHOUT_AVX),
    "debian12-no-aes": ("bookworm", guest.WITHOUT_AES),
}
"""The suite whose kernel a guest runs, and its CPU."""
CHOSEN_COST_MAX = 1.1
"""The limit for the cost of the chosen cipher, relative to that of any other."""
COLUMNS = {"tcp": "TCP byte", "udp": "64-byte datagram", "pingpong": "round trip"}
Counts = dict[str, dict[str, float]]


def main(names: list[str]) -> int:
    """Measure in each guest and print its table. Return the exit status."""
    if any(name not in GUESTS for name in names):
        print(f"usage: python -m {__spec__.name} [{' | '.join(GUESTS)}] ...", file=sys.stderr)
        return 2
    if why := debian_root.why_none() or ("" if guest.has_qemu() else "run './setup.sh .venv machines' to install QEMU"):
        print(f"cannot boot a guest: {why}", file=sys.stderr)
        return 1
    status = 0
    for name in names or GUESTS:
        try:
            counts = measure(name)
        except (guest.GuestError, UnavailableError) as error:
            print(f"{name}: {error}", file=sys.stderr)
            return 1
        print(table(counts), flush=True)
        for line in poor_choices(counts):
            print(f"{name}: {line}", file=sys.stderr)
            status = 1
    return status


def measure(name: str) -> Counts:
    """Boot a guest, and return its counts by network and kind of traffic. Raises: GuestError, UnavailableError."""
    suite, cpu = GUESTS[name]
    kernel, out = debian_root.cloud_kernel(suite), BENCH / "results" / name
    out.mkdir(parents=True, exist_ok=True)
    print(f"\n{name}: {next(kernel.glob('boot/vmlinuz-*')).name}; progress is in {out / 'log'}", flush=True)
    compile_c("busy_time", out)
    guest.run(BENCH / "instruction_counts.py", out, linux=guest.Qemu(kernel, cpu, counts_instructions=True))
    counts: Counts = json.loads((out / "counts.json").read_text())
    return counts


def poor_choices(counts: Counts) -> list[str]:
    """Describe each kind of traffic for which the chosen cipher exceeds `CHOSEN_COST_MAX`."""
    return [
        f"per {title}, the chosen cipher takes {ratio:.2f} times the instructions of '{name}'"
        for name, row in counts.items()
        for kind, title in COLUMNS.items()
        if (ratio := counts[name.partition(FORCED)[0]][kind] / row[kind]) > CHOSEN_COST_MAX
    ]


def table(counts: Counts) -> str:
    """Return the counts, each with its ratio to that of weavenet's ESP."""
    lines = [f"{'Instructions per':<40}" + "".join(f"{title:>20}" for title in COLUMNS.values())]
    for name, row in counts.items():
        cells = (f"{row[kind]:,.1f} ({row[kind] / counts[ESP][kind]:.2f})" for kind in COLUMNS)
        lines.append(f"{name:<40}" + "".join(f"{cell:>20}" for cell in cells))
    return "\n".join(lines)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
