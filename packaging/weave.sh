#!/bin/sh
# Installs weavenet where the Debian package cannot be used: run `sh weave install`, with the image next to this file.
#
# The image is unpacked, and its Python runs with the image's own C library, outside a container. Commands see
# the host's files, systemd starts the agent, and Docker is not needed.
set -eu
version=@VERSION@
root=/usr/local/lib/weavenet/$version

fail() { echo "weave: $*" >&2; exit 1; }

# wrap SCRIPT COMMAND: write a script that runs a program of the image with the libraries of the image.
# Its OpenSSL would look for the host's certificate authorities in /usr/ssl.
wrap() {
    rm -f "$root.new/$1"
    cat > "$root.new/$1" <<END
#!/bin/sh
export SSL_CERT_DIR="\${SSL_CERT_DIR:-/etc/ssl/certs}"
exec $root/$libraries/${loader##*/} --library-path $root/$libraries:$root/usr/$libraries --argv0 $root/$1 $root/$2 "\$@"
END
    chmod +x "$root.new/$1"
}

if [ "${1:-}" != install ]; then
    [ -d "$root" ] || fail "version $version is not installed; as root, run 'sh $0 install'"
    export PATH="$root/tools:$PATH"
    exec "$root/usr/bin/python3" -P "$root/usr/bin/weave.py" "$@"
fi

case $(uname -m) in
x86_64) architecture=amd64 ;;
aarch64) architecture=arm64 ;;
*) fail "there is no image for this machine, $(uname -m); weavenet requires a 64-bit x86 or Arm system" ;;
esac
# `make image` builds for one architecture, and leaves it out of the name.
image=$(dirname "$0")/weave-$version.tar
[ -e "$image" ] && [ ! -e "${image%.tar}-$architecture.tar" ] || image=${image%.tar}-$architecture.tar
image=${2:-$image}
[ "$(id -u)" = 0 ] || fail "only root can install; try 'sudo sh $0 install'"
command -v tar >/dev/null || fail "the program tar is missing; install it first"
tar -xOf "$image" manifest.json | grep -qF "weave:$version\"" ||
    fail "$image is not the image of version $version; download it, then run 'sh $0 install FILE'"
unit=/lib/systemd/system/weave.service
[ ! -f $unit ] || grep -q 'weave agent' $unit ||
    fail "$unit is not weavenet's, and ours would hide it; move it to /etc/systemd/system and run 'systemctl reenable weave'"
umask 022
rm -rf "$root.new"
trap 'rm -rf "$root.new"' EXIT
mkdir -p "$root.new/tools"
for layer in base application; do
    tar -xOf "$image" --wildcards "$layer-*/layer.tar" | tar -xm -C "$root.new"
done
libraries=lib/$(uname -m)-linux-gnu
loader=$(echo "$root.new/$libraries"/ld-linux*)
[ -x "$loader" ] || fail "$image is for another architecture; download weave-$version-$architecture.tar"
# Without -s, the user's packages in ~/.local would come before ours.
wrap usr/bin/python3 "usr/bin/$(readlink "$root.new/usr/bin/python3") -s"
wrap tools/nft usr/sbin/nft
mv "$root.new/usr/bin/weave" "$root.new/usr/bin/weave.py"
install "$0" "$root.new/usr/bin/weave"
rm -rf "$root"
mv "$root.new" "$root"
command=/usr/local/lib/weavenet/weave
ln -sf "$root/usr/bin/weave" $command
next="'weave launch --secure' or a join command, or 'weave upgrade' if an agent is running"
# Weave Net's script stays in force until `weave import` replaces it with a link.
if head -qc 4096 /usr/local/sbin/weave /usr/local/bin/weave /usr/sbin/weave /usr/bin/weave 2>/dev/null |
    grep -q 'SCRIPT_VERSIO[N]='; then
    next="'$command import --dry-run', because 'weave' is still Weave Net's script"
else
    install -D "$root/usr/bin/weave" /usr/local/bin/weave
fi
install -D -m 644 "$root/usr/lib/systemd/system/weave.service" /usr/local/lib/systemd/system/weave.service
# Otherwise systemd would enable the unit at the first boot of a machine image, without options or a password.
mkdir -p /usr/local/lib/systemd/system-preset
echo "disable weave.service" > /usr/local/lib/systemd/system-preset/50-weave.preset
[ ! -d /run/systemd/system ] || systemctl daemon-reload
echo "weave $version is installed. Next: $next."
