#!/bin/sh
# Compile `ordinary_frames.c` for every machine into DIRECTORY (here, unless given). Only developers need it: the results are
# kept in the repository. Debian packages: gcc, linux-libc-dev, gcc-aarch64-linux-gnu, linux-libc-dev-arm64-cross.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
to=${1:-$here}
flags="-O2 -Wall -Wextra -Werror -ffreestanding -nostdlib -shared -fPIC -fstack-protector-strong -fno-strict-aliasing
    -fno-asynchronous-unwind-tables -fno-ident -Wl,--build-id=none -Wl,-z,noexecstack -Wl,-z,relro -Wl,-z,now -s"
for machine in x86_64 aarch64; do
    command -v "$machine-linux-gnu-gcc" >/dev/null || { echo "build.sh: no $machine-linux-gnu-gcc" >&2; continue; }
    # shellcheck disable=SC2086  # one word per flag
    "$machine-linux-gnu-gcc" $flags -o "$to/ordinary_frames-$machine" "$here/ordinary_frames.c"
done
