#!/bin/sh
# Compile the data path's programs. Usage: build.sh DIRECTORY (default: this one, which has the objects as shipped)
set -eu
cd "$(dirname "$0")"
triplet=$(uname -m)-linux-gnu
for source in *.bpf.c; do
    output=${1:-.}/${source%.c}.o
    clang -O2 -Wall -Werror -target bpf -mcpu=v2 -fno-ident -I"/usr/include/$triplet" -c "$source" -o "$output"
    llvm-strip -g "$output"
done
