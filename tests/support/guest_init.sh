#!/bin/sh
# Process 1 of the guest: sets the system up, runs one Python script, records its exit status, and powers off.
# Kernel parameters: weave_python (the interpreter), weave_modules (the module directory), weave_here (this directory),
# weave_script, weave_out (the output directory), and in QEMU weave_tools (a directory with `modprobe` and other programs).
# weave_load may name further modules, separated by commas.
# The file `began` in weave_out signals that the script is starting.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LC_ALL=C PYTHONDONTWRITEBYTECODE=1
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t tmpfs tmpfs /run
mountpoint -q /dev || mount -t devtmpfs devtmpfs /dev
[ -e /dev/stdin ] || ln -s /proc/self/fd/0 /dev/stdin
mkdir -p /run/netns
ip link set lo up
if [ -n "${weave_tools:-}" ]; then
    PATH=$weave_tools:$PATH
    echo "$weave_tools/modprobe" >/proc/sys/kernel/modprobe
    # On a real machine, udev loads this if the CPU has the instructions.
    modprobe --quiet aesni_intel
fi
{
    # jitterentropy_rng often rejects the guest's CPU timer as too regular. The guest has random numbers without it.
    "$weave_python" -S -E "$weave_here/guest_modules.py" "$weave_modules" drbg hmac sha512_generic 'jitterentropy_rng?' esp4 esp6 xfrm_user gcm seqiv \
        ghash-generic ctr chacha_generic poly1305_generic chacha20poly1305 \
        veth bridge vxlan tun cls_bpf sch_ingress nf_tables nft_xfrm nft_fib_inet act_mirred \
        $(echo "${weave_load:-}" | tr , " ") &&
        touch "$weave_out/began" &&
        PYTHONPATH="$weave_here/../.." "$weave_python" "$weave_script" "$weave_out"
} </dev/null >"$weave_out/log" 2>&1
echo $? >"$weave_out/status"
sync
echo o >/proc/sysrq-trigger
sleep 60
