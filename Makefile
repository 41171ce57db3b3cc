# Every target sets up what it needs: `make demo` and `make test` work on a fresh Debian 12.
VENV := .venv
PY := $(VENV)/bin/python

# Tests start hundreds of processes: compiled once, each begins in two thirds of the time.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: demo test test-kernel test-docker test-pure test-kubernetes test-kernel-then-kubernetes kubernetes
.PHONY: lint bench mutants setup bpf image deb docs docker-plugin release test-release play clean

SLOWEST := --durations=12 --durations-min=5
# Two files at a time run in each part: tests of kernels and daemons mostly wait, and the others use what is left.
# They begin in the order of tests/conftest.py. Otherwise those with the fewest tests would come last, and these are long.
BESIDE := --numprocesses=2 --dist=loadfile --no-loadscope-reorder

KUBERNETES = $(PY) -m tests.kubernetes.programs

# On a busy machine a test may miss its time limit. So what has failed is tried once more, when its part is over.
define tested
$(2) $(PY) -m pytest $(1) -o cache_dir=.pytest_cache/$@ $(SLOWEST) || \
	$(2) $(PY) -m pytest $(1) -o cache_dir=.pytest_cache/$@ --last-failed --last-failed-no-failures=none
endef

setup: $(VENV)/.ready

$(VENV)/.ready: pyproject.toml setup.sh
	@./setup.sh $(VENV)
	@touch $@

$(VENV)/.ready-test: $(VENV)/.ready
	./setup.sh $(VENV) test
	touch $@

# Three parts side by side: who waits for kernels and daemons computes little, and who only computes lets them go first.
test: $(VENV)/.ready-test lint
	$(MAKE) --no-print-directory --jobs=3 --keep-going test-kernel-then-kubernetes test-docker test-pure

# The kernel's tests end first, which leaves time for the cluster. Its programs are downloaded meanwhile.
test-kernel-then-kubernetes:
	$(KUBERNETES) --without-build & \
	$(MAKE) --no-print-directory test-kernel; kernel=$$?; \
	$(MAKE) --no-print-directory test-kubernetes && exit $$kernel

test-kernel:
	$(call tested,tests/kernel $(BESIDE))

# All of them use one cluster, so they run one after the other.
test-kubernetes:
	$(PY) -m pytest tests/kubernetes $(SLOWEST)

# 110 pods on one node, and an agent that restarts while pods come and go; too long for `make test`.
.PHONY: test-full-node
test-full-node: kubernetes
	$(PY) -m pytest tests/kubernetes/full_node.py $(SLOWEST)

test-docker:
	$(call tested,tests/vm tests/surroundings tests/docker tests/runtimes tests/docs $(BESIDE))

# A hundred simulated hosts and two real ones change their password; some minutes.
.PHONY: test-passwords
test-passwords:
	WEAVE_TEST_LONG=1 $(PY) -m pytest tests/sim/test_password_change.py tests/kernel/test_password_rollout.py

test-pure:
	$(call tested,tests/arch tests/unit tests/laws tests/sim $(BESIDE),nice)

lint: setup
	$(VENV)/bin/ruff check .
	$(VENV)/bin/mypy

# Three hosts in a line become one switch; root only, removes all it makes.
demo: setup
	@$(PY) -m bench.demo

# The same hosts, left running to try things on.
play: setup
	@$(PY) -m bench.play

# The programs that `test-kubernetes` needs, in a cache: downloaded if micromamba is there, or else built in minutes.
kubernetes: $(VENV)/.ready-test
	$(KUBERNETES)

# Speed and size, as a table and as bench/results/*.json; root only, takes some minutes.
bench: setup
	$(PY) -m bench.run

# Plant classical mistakes in copies of the code, and see that the simulator finds each; some minutes.
mutants: setup
	$(PY) -m bench.mutants --jobs $(shell nproc)

# Compile the data path's programs anew; the object is part of the repository, so installing needs no compiler.
bpf: setup
	datapath/bpf/build.sh

# The manual as a site that needs no server: build/site/index.html.
docs: $(VENV)/.ready-docs
	$(VENV)/bin/sphinx-build -W --keep-going -c docs/site . build/site
	@echo "docs: open build/site/index.html"

$(VENV)/.ready-docs: $(VENV)/.ready
	$(PY) -m pip install --quiet --disable-pip-version-check -e '.[docs]'
	touch $@

# The agent's image, for `weave launch --container`: build/weave-VERSION.tar. Needs apt and nothing of Docker.
image: setup
	$(PY) packaging/image.py

# A package for Debian 12 and later and for Ubuntu 24.04 and later: build/weavenet_VERSION_ARCHITECTURE.deb.
deb: setup
	$(PY) packaging/debian_package.py

# The same as a plugin for Docker in swarm mode: docker plugin create weavenet/net-plugin build/docker-plugin
docker-plugin: setup
	$(PY) packaging/docker_plugin.py

# All files of a release, with their sums and an SBOM: build/release.
release: setup
	$(PY) packaging/release.py

# Build the release once more, in another folder and from nothing, and compare; some minutes.
test-release: release
	rm -rf build/again && mkdir build/again
	git ls-files -z | xargs -0 cp --parents --target-directory=build/again
	umask 077 && SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct) $(PY) build/again/packaging/release.py
	diff build/release/SHA256SUMS build/again/build/release/SHA256SUMS
	rm -rf build/again

clean:
	rm -rf $(VENV) build dist *.egg-info
