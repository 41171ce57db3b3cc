#!/bin/bash
# Build the Kubernetes binaries from Debian 12's source package. programs.py runs this script.
# Usage: build_programs.sh TARGET_DIRECTORY VERSION
# Nothing is installed: packages are unpacked into a temporary directory, which needs 4 GB.
set -euo pipefail
target=$(realpath "$1") version=$2
work=$(mktemp -d "$(dirname "$target")/kubernetes-build.XXXXXX")
trap 'rm -rf "$work"' EXIT
log() { echo "kubernetes: $(date +%T) $*"; }

# The machine's list of sources may lack source packages, and suites that we need.
mkdir -p "$work"/{root,apt/sources,apt/lists/partial,go/src/k8s.io}
mirror=$(apt-get indextargets --format '$(ORIGIN) $(LABEL) $(REPO_URI)' 'Created-By: Packages' |
	sed -n 's/^Debian Debian //p' | head -1)
[ -n "$mirror" ] || { log "apt on this machine has no lists of Debian: run 'apt-get update'"; exit 1; }
cat >"$work/apt/sources/suite.sources" <<END
Types: deb deb-src
URIs: $mirror
Suites: bookworm
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
END
apt() {
	apt-get -qq -oDir::Etc::sourcelist=/dev/null -oDir::Etc::sourceparts="$work/apt/sources" \
		-oDir::State::Lists="$work/apt/lists" -oDir::Cache::pkgcache= -oDir::Cache::srcpkgcache= \
		-oAPT::Sandbox::User=root "$@"
}

log "downloading Go and the sources"
apt update
cd "$work"
apt download golang-1.19-go golang-1.19-src golang-github-modern-go-reflect2-dev
for package in ./*.deb; do dpkg-deb --extract "$package" root; done
apt source --download-only kubernetes
dpkg-source --extract kubernetes_*.dsc go/src/k8s.io/kubernetes >/dev/null

export GOROOT=$work/root/usr/lib/go-1.19 GOPATH=$work/go GOCACHE=$work/cache GO111MODULE=off CGO_ENABLED=0
export PATH=$GOROOT/bin:$PATH
cd "$GOPATH/src/k8s.io/kubernetes"

# The vendored reflect2 panics in binaries built by Go 1.18 or later. Debian's package is newer.
reflect2=vendor/github.com/modern-go/reflect2
rm -f "$reflect2"/*.{go,s}
cp "$work"/root/usr/share/gocode/src/github.com/modern-go/reflect2/*.{go,s} "$reflect2"
rm -f "$reflect2"/*_test.go

log "generating the one file that the package lacks"
go build -o "$work/openapi-gen" ./vendor/k8s.io/kube-openapi/cmd/openapi-gen
# vendor/k8s.io has symlinks, which grep follows with -R.
inputs=$(grep -Rl --include='*.go' '+k8s:openapi-gen=' pkg cmd vendor/k8s.io |
	grep -vE '^vendor/k8s.io/(code-generator|sample-|kube-openapi|gengo)' | xargs -n1 dirname | sort -u |
	sed 's,^,k8s.io/kubernetes/,' | paste -sd,)
"$work/openapi-gen" --go-header-file hack/boilerplate/boilerplate.generatego.txt --input-dirs "$inputs" \
	--output-package k8s.io/kubernetes/pkg/generated/openapi --output-file-base zz_generated.openapi \
	--report-filename /dev/null --output-base "$GOPATH/src"

package=k8s.io/kubernetes/vendor/k8s.io/component-base/version
flags="-s -w -X $package.gitVersion=v$version -X $package.gitMajor=${version%%.*}"
flags="$flags -X $package.gitMinor=$(cut -d. -f2 <<<"$version")"
for part in kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy; do
	log "building $part"
	go build -tags providerless -ldflags "$flags" -o "$target/$part" "./cmd/$part"
done
log "done"
