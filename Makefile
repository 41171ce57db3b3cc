# Every target installs what it needs: `make demo` and `make test` work on a fresh Debian 12.
VENV := .venv
PY := $(VENV)/bin/python

# Tests start hundreds of processes, and each starts a third faster from cached bytecode.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: test test-system test-compatibility test-machines test-migration test-full-node test-passwords test-release
.PHONY: soak chaos twin endurance lint coverage
.PHONY: system-kernel-then-kubernetes system-kernel system-kubernetes system-daemons system-compute
.PHONY: demo demo-sim demo-compose play
.PHONY: check-interpreter update-interpreter
.PHONY: setup privileges weave-net-programs constraints kubernetes bench mutants bpf docs image deb docker-plugin release clean

RESULTS := build/test-results
# Workers take whole files, which share fixtures, in the order that tests/conftest.py gives them.
BY_FILE := --dist=loadfile --no-loadscope-reorder
KUBERNETES := $(PY) -m tests.kubernetes.programs
COMPUTE := tests/arch tests/laws tests/sim tests/unit
SETUP_FILES := setup.sh pyproject.toml constraints.txt packaging/interpreter.lock
# $(READY)-LEVEL records that setup.sh has installed that level. Without root the Debian packages are not installed, so
# each user has their own records. Every level includes the simulator's, which any user can then run.
READY := $(VENV)/.ready-$(shell id -u)
READY_SIM := $(VENV)/.ready-sim
PROBE := tests/support/privileges.sh

setup: $(READY)-build

$(READY)-%: $(SETUP_FILES)
	@./setup.sh $(VENV) $*
	@touch $@ $(READY_SIM)

$(READY_SIM): $(SETUP_FILES)
	@./setup.sh $(VENV) sim
	@touch $@

# The first prerequisite of the targets that would otherwise skip nearly everything, and pass.
privileges:
	@reason=$$($(PROBE)) || { echo "make: these tests create network namespaces, but $$reason." \
		"Run them as root on a Linux host, or in a privileged container; 'make test' runs anywhere." >&2; exit 1; }

lint: $(READY)-quick
	$(VENV)/bin/ruff format --check --quiet .
	$(VENV)/bin/ruff check --quiet .
	$(VENV)/bin/mypy

# $(call run-once,PYTEST OPTIONS): run the tests of this target without retries, then print the summary.
define run-once
@rm -rf $(RESULTS)/$@
$(PY) -m pytest --target=$@ -rfE --junitxml=$(RESULTS)/$@/tests.xml $(1); \
	status=$$?; $(PY) -m tests.summary $(RESULTS)/$@ && exit $$status
endef

# $(call run-part,PYTEST OPTIONS,COMMAND PREFIX): run a part of TARGET, then run its failed tests once more.
# Exit status 1 means that tests failed. Any other error, such as a failed import, is not retried.
TARGET := test-system
run-part = $(part-pytest) --junitxml=$(RESULTS)/$(TARGET)/$@.xml --cache-clear || { [ $$? = 1 ] && \
	$(part-pytest) --junitxml=$(RESULTS)/$(TARGET)/$@.retry.xml --last-failed; }
part-pytest = $(2) $(PY) -m pytest --target=$(TARGET) -rfE -o cache_dir=.pytest_cache/$@ $(1)

# The check before each commit. Directories and markers assign the tests to targets; see tests/targets.py.
test: lint
	$(call run-once,--numprocesses=3 $(BY_FILE))

# The lines and branches that the unit tests reach in their own process: build/coverage/index.html. Not a gate.
TESTS := tests/unit
coverage: $(READY)-quick
	$(PY) -m coverage run -m pytest --target=test $(TESTS)
	@$(PY) -m coverage html
	@$(PY) -m coverage report --format=total | sed 's/.*/coverage: &% of lines and branches/'

# `test-system` has all other tests of CI, and `test-compatibility` the nightly ones. Each runs in three parallel parts.
# Tests of kernels and daemons mostly wait; the rest yield the CPU to them.
test-compatibility: $(READY)-machines
test-system test-compatibility: privileges $(READY)-test
	@rm -rf $(RESULTS)/$@
	@$(MAKE) --no-print-directory --jobs=3 --keep-going TARGET=$@ \
		system-kernel-then-kubernetes system-daemons system-compute; \
		status=$$?; $(PY) -m tests.summary $(RESULTS)/$@ && exit $$status

# The kernel tests finish first, which leaves time for the cluster. Its programs are downloaded meanwhile.
system-kernel-then-kubernetes:
	@$(KUBERNETES) --without-build & \
	$(MAKE) --no-print-directory system-kernel; status=$$?; \
	$(MAKE) --no-print-directory system-kubernetes && exit $$status

system-kernel:
	$(call run-part,tests/kernel --numprocesses=3 $(BY_FILE))

# These tests share one cluster, so they run one after the other.
system-kubernetes:
	$(call run-part,tests/kubernetes)

system-compute:
	$(call run-part,$(COMPUTE) --numprocesses=2 $(BY_FILE),nice)

# Every directory that no other part names. This is the longest part, and fewer workers would leave a CPU idle.
system-daemons:
	$(call run-part,tests $(addprefix --ignore=,tests/kernel tests/kubernetes $(COMPUTE)) \
		--numprocesses=4 $(BY_FILE))

# The Debian package on whole virtual machines: README's commands, ESP, reboots and arm64. Not in CI.
test-machines: privileges $(READY)-machines
	$(call run-once,tests/machines)

# Migration from a real Weave Net, whose programs are in $WEAVE_NET_DIR. Not in CI.
test-migration: weave-net-programs privileges $(READY)-machines $(READY)-test
	$(call run-once,tests/migration)

weave-net-programs:
	@test -e "$$WEAVE_NET_DIR/images.tar" -o -e "$$WEAVE_NET_DIR/kubernetes-images.tar" || { \
		echo "make: these tests run a real Weave Net, but WEAVE_NET_DIR names no directory with its images." \
		"tests/README.md lists the files that it must have." >&2; exit 1; }

# Every simulator profile on fresh seeds, for MINUTES in total or for SEEDS seeds each. FIRST_SEED repeats a run.
MINUTES := 20
soak: $(READY)-quick
	$(PY) -m tests.soak --minutes=$(MINUTES) $(if $(SEEDS),--seeds=$(SEEDS)) $(if $(FIRST_SEED),--first-seed=$(FIRST_SEED))

# Random Docker commands and faults on real hosts, on fresh seeds, with the variables of `soak` and ROUNDS faults per seed.
# DOCKER is `installed` or `newest`. FEATURES and FAULTS replace the seed's choices. Needs root.
chaos: privileges $(READY)-test
	$(PY) -m tests.chaos --minutes=$(MINUTES) $(if $(SEEDS),--seeds=$(SEEDS)) $(if $(FIRST_SEED),--first-seed=$(FIRST_SEED)) \
		$(if $(ROUNDS),--rounds=$(ROUNDS)) $(if $(DOCKER),--docker=$(DOCKER)) \
		$(if $(FEATURES),--features=$(FEATURES)) $(if $(FAULTS),--faults=$(FAULTS))

# The same seeded stories on real agents and on plain bridges, with the variables of `soak`. STORY replays a file, MUTE
# leaves dimensions out, DIFFERENCES is how many end the run, and WEAVE_COMMAND is as for `endurance`. Needs root.
twin: MINUTES := 5
twin: privileges $(READY)-quick
	$(PY) -m tests.plain_switch --minutes=$(MINUTES) $(if $(SEEDS),--seeds=$(SEEDS)) $(if $(FIRST_SEED),--first-seed=$(FIRST_SEED)) \
		$(if $(STORY),--story=$(STORY)) $(if $(MUTE),--mute=$(MUTE)) $(if $(DIFFERENCES),--differences=$(DIFFERENCES)) \
		$(if $(WEAVE_COMMAND),--weave=$(WEAVE_COMMAND))

# Three real hosts under steady use for MINUTES: nothing may break or grow. ENCRYPTED=no tests the fast datapath, and
# WEAVE_COMMAND is the `weave` of another installation. Needs root.
endurance: privileges $(READY)-test
	$(PY) -m tests.endurance --minutes=$(MINUTES) $(if $(ENCRYPTED),--encrypted=$(ENCRYPTED)) \
		$(if $(WEAVE_COMMAND),--weave=$(WEAVE_COMMAND))

# 110 pods on one node, and an agent that restarts while pods come and go. Not in CI.
test-full-node: privileges kubernetes
	$(PY) -m pytest tests/kubernetes/full_node.py --durations=12

# A hundred simulated hosts and two real ones change their password; takes some minutes. Not in CI.
test-passwords: setup
	WEAVE_TEST_LONG=1 $(PY) -m pytest tests/sim/test_password_change.py tests/kernel/agents/test_password_rollout.py

# Pin the newest versions of the Python packages that pyproject.toml allows.
constraints: $(READY_SIM)
	rm -rf build/constraints && $(PY) -m venv build/constraints
	build/constraints/bin/python -m pip install --quiet --disable-pip-version-check --upgrade setuptools -e '.[dev]'
	echo '# The Python packages for development, tests and releases. `make constraints` updates this file.' >constraints.txt
	build/constraints/bin/python -m pip freeze --all --exclude-editable --exclude pip >>constraints.txt
	build/constraints/bin/python packaging/update_wheels.py
	rm -rf build/constraints

# Pin the newest builds of the Python that the packages ship, and of its libraries. The nightly check fails if there are any.
update-interpreter: setup
	$(PY) packaging/update_interpreter.py

check-interpreter: setup
	$(PY) packaging/update_interpreter.py --check

# Join three hosts in a line into one network, check it, and remove it. Needs root.
# Where root may not create namespaces, as in an ordinary container, the hosts run in User-Mode Linux.
demo:
	@demo/requirements.sh $@
	@if $(PROBE) >/dev/null; then level=runtime module=checks; else level=guest module=in_guest; fi; \
		$(MAKE) --no-print-directory --silent $(READY)-$$level && exec $(PY) -m demo.$$module

# A partition and its healing in the simulator, with a timeline in build/. Needs no root.
demo-sim:
	@$(MAKE) --no-print-directory --silent $(READY_SIM)
	@$(PY) -m demo.simulation

# The same hosts, left running to try things on.
play:
	@demo/requirements.sh $@
	@$(MAKE) --no-print-directory --silent $(READY)-runtime
	@$(PY) -m demo.play

# Two Compose projects on three hosts with Docker, through a partition and a power cut. Needs root.
demo-compose:
	@demo/requirements.sh $@
	@$(MAKE) --no-print-directory --silent $(READY)-docker
	@$(PY) -m demo.compose

# Cache the programs for tests/kubernetes: downloaded if micromamba is installed, otherwise built in some minutes.
kubernetes: $(READY)-test
	$(KUBERNETES)

# Speed and size, as a table and as bench/results/*.json. Needs root and takes some minutes.
bench: privileges $(READY)-test
	$(PY) -m bench.run

# Mutation testing: inject known bugs, and check that the stored scenario or the named test detects each.
# ONLY names some mutants. SEARCH is the number of seeds in which to look for a scenario where none detects its mutant.
mutants: $(READY)-quick
	$(PY) -m tests.mutants --jobs=$(shell nproc) $(addprefix --only=,$(ONLY)) $(addprefix --search=,$(SEARCH))

# Recompile the eBPF programs. The object file is in the repository, so installing needs no compiler.
bpf: setup
	datapath/bpf/build.sh

# The manual as a site that needs no server: build/site/index.html.
docs: setup
	$(VENV)/bin/sphinx-build -W --keep-going -c docs/site . build/site
	@echo "docs: open build/site/index.html"

# The agent's image, for `weave launch --container`: build/weave-VERSION.tar. Needs apt, but not Docker.
image: setup
	$(PY) packaging/image.py

# A package for Debian 12 and later and for Ubuntu 22.04 and later: build/weavenet_VERSION_ARCHITECTURE.deb.
deb: setup
	$(PY) packaging/debian_package.py

# The same as a plugin for Docker in swarm mode: docker plugin create weavenet/net-plugin build/docker-plugin
docker-plugin: setup
	$(PY) packaging/docker_plugin.py

# All files of a release for x86-64 and arm64, with an apt index, SBOMs and checksums: build/release.
release: $(READY)-release
	$(PY) packaging/release.py

# Check the files of the release. Then build it again from scratch in another directory, and compare.
test-release: release
	$(PY) -m pytest tests/packaging/release_files.py
	rm -rf build/again && mkdir build/again
	git ls-files -z | xargs -0 cp --parents --target-directory=build/again
	umask 077 && SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct) $(PY) build/again/packaging/release.py
	diff build/release/SHA256SUMS build/again/build/release/SHA256SUMS
	rm -rf build/again

clean:
	rm -rf $(VENV) build dist *.egg-info
