# make run    three nodes on this machine, with their data in ./data/
# make test   lint, types and the quick tests
# make help   the other targets
# A target first makes a virtual environment. Only `make fix`, `tables`, `manifests` and `constraints` change source files.

# Prefers the system's own Python: distributions build it with profile-guided optimisation, which makes nodes up to
# a tenth faster than a Python that was compiled without. To choose another one: make PYTHON=…
PYTHON ?= $(shell for each in /usr/bin/python3 python3.11 python3; do \
  $$each -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && break; done; echo $$each)
VENV   ?= .venv
BIN    := $(VENV)/bin
SOURCE := actors raft kvstore assentd bench examples
CODE   := $(SOURCE) tests
# The versions of tools and libraries. To take the newest ones: make clean test CONSTRAINTS=
CONSTRAINTS ?= constraints.txt
INSTALL = -m pip install --quiet --disable-pip-version-check $(addprefix --constraint ,$(CONSTRAINTS))
TOOLS  := build pre-commit twine uv
BIOME  := 2.6.9
NPM    ?= $(shell command -v npm)
HELM   ?= $(VENV)/helm/bin/helm
WORKERS ?= 2
SEEDS  ?= 100
FIRST  ?= 1
# Only the command line names a campaign: some systems have a NAME in the environment.
NAME   :=
SECONDS ?= 30
PICKS  ?= 24
ROUNDS ?= 3
PYTHONS ?= 3.12 3.13 3.14 3.15
FIGURES := footprint command_line metrics_scrape catch_up distant_elections elections connection_storm \
  encrypted_watcher_storm feature_costs silent_dns archive
# Together, these use each library that setup.cfg names for Assent and its extras. The two tours at the end try
# click, because the other tests of the command line need the test runner of click 8.2.
LIBRARY_TESTS := actors/test_message_codec.py actors/test_raw_ports.py raft/test_crc.py kvstore/protocol \
  kvstore/store kvstore/http kvstore/process kvstore/cli/test_file_formats.py kvstore/cli/test_json_toml_files.py \
  kvstore/etcd/test_http2_blocks.py kvstore/etcd/test_json_gateway.py kvstore/etcd/test_server.py \
  kvstore/backup/test_encryption.py archive/test_bucket.py recipes/test_timetable.py recipes/test_settings.py \
  recipes/test_celery_beat.py cluster/test_short_tour.py docs/test_readme.py
PAGES  := README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md LICENSE docs bench/README.md examples/README.md \
  tests/interaction

.PHONY: help run test full lint types fix docs clean dist sim lab bench campaign \
  venv hooks workflows constraints tables manifests screenshots newest-etcd

define HELP
make run       three nodes on this machine until Ctrl-C, with their data in ./data/;
               clients at ports 7001 to 7003, clients of etcd at 2379, 22379 and 32379
make test      lint, types and the quick tests; about five minutes
make full      the documentation, and all tests that `make test` leaves out
make lint      check Python with ruff and, if npm is installed, JavaScript with Biome
make fix       let ruff correct and format the source
make docs      make a site of the documentation, at build/site/index.html
make clean     remove the environment, caches and build output, but not ./data/
make dist      [TAG=v1.2.3] [IMAGE=NAME] build wheel, source archive and chart of the last commit into ./dist/,
               and try them; publishes nothing; needs micromamba, or HELM=helm
make sim       [SEEDS=100] [FIRST=1] [SECONDS=30] the simulator, with random faults for each seed, on all cores
make lab       [MINUTES=5] [SEED=N] real nodes and clients, with a network between them that fails in all ways
make bench     [ROUNDS=3] three encrypted hosts under load, and etcd beside them; five minutes a round
make campaign  list the long tests and measurements; NAME=… runs one of them

CONTRIBUTING.md and docs/releasing.md name the targets for upkeep.
endef

help:
	@: $(info $(HELP))

run: $(VENV)/.run
	mkdir -p data
	$(BIN)/honcho start

test: lint types
	$(BIN)/python -m pytest -n $(WORKERS) -m "not full"

full: $(VENV)/.test docs
	$(BIN)/python -m pytest -n $(WORKERS) -m full

lint: $(VENV)/.test $(if $(NPM),$(VENV)/biome/.$(BIOME))
	$(BIN)/ruff check $(CODE)
	$(BIN)/ruff format --check $(CODE)
ifeq ($(NPM),)
	@echo "The JavaScript is not checked, because npm is not installed."
else
	$(VENV)/biome/node_modules/.bin/biome lint --error-on-warnings
endif

types: $(VENV)/.test
	$(BIN)/mypy --strict $(SOURCE) tests/recipes/typed_recipes.py tests/raft/replicated/stock.py

fix: $(VENV)/.test
	$(BIN)/ruff check --fix $(CODE)
	$(BIN)/ruff format $(CODE)

# MkDocs reads the pages through links that lie as in the repository, so that what links them works in both.
docs: $(VENV)/.docs
	rm -rf build/pages
	mkdir -p $(addprefix build/pages/,$(sort $(dir $(PAGES))))
	for each in $(PAGES); do ln -s "$(CURDIR)/$$each" build/pages/$$each; done
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict

clean:
	rm -rf $(VENV) build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis
	find $(CODE) -name __pycache__ -type d -prune -exec rm -rf {} +

dist: $(VENV)/.test $(VENV)/.tool-build $(VENV)/.tool-twine $(filter $(VENV)/%,$(HELM))
	$(BIN)/python -m tests.release --helm $(HELM) $(addprefix --tag ,$(TAG)) $(addprefix --image ,$(IMAGE))

sim: $(VENV)/.test
	$(BIN)/python -m tests.simulator --seeds $(SEEDS) --first $(FIRST) --seconds $(SECONDS)

lab: $(VENV)/.test
	$(BIN)/python -m tests.lab --minutes $(or $(MINUTES),5) $(if $(SEED),--seed $(SEED))

bench: $(VENV)/.run
	$(BIN)/python -m bench.deployed --rounds $(ROUNDS)

# Upkeep. The pages that need these targets explain them.

venv: $(VENV)/.test

hooks: $(VENV)/.tool-pre-commit
	$(BIN)/pre-commit install

workflows: $(VENV)/actionlint/bin/actionlint
	$< -shellcheck $(<D)/shellcheck
	$(<D)/shellcheck .ci/run bin/assent

# One file serves all systems, and all versions of Python from the lowest on.
constraints: $(VENV)/.tool-uv
	printf '%s\n' '.[run,test]' $(TOOLS) | $(BIN)/uv pip compile - docs/requirements.txt --quiet --upgrade \
	  --universal --python-version 3.11 --no-emit-package assentd --no-annotate \
	  --custom-compile-command 'make constraints' --output-file constraints.txt

tables: $(VENV)/.test
	$(BIN)/python -m tests.docs.tables

manifests: $(VENV)/.test $(VENV)/chart/bin/helm
	$(BIN)/python -m tests.chart.manifests $(VENV)/chart/bin/helm

screenshots: $(VENV)/.test
	$(BIN)/python -m tests.page.pictures --docs

newest-etcd: $(VENV)/.run
	$(BIN)/python -m bench.deployed.programs

# A campaign is a rule campaign-NAME. The lines with ## above it are its entry in the list.

LIST_CAMPAIGNS = echo 'make campaign NAME=… runs one of these:'; awk ' \
  /^\#\# / { text = text indent substr($$0, 4); indent = sprintf("\n%14s", "") } \
  /^campaign-[a-z0-9]+:/ { printf "  %-11s %s\n", substr($$1, 10, length($$1) - 10), text; text = indent = "" }' Makefile

campaign: $(addprefix campaign-,$(NAME))
	@$(if $(NAME),:,$(LIST_CAMPAIGNS))

campaign-%:
	@$(LIST_CAMPAIGNS)
	@echo "There is no campaign $*. Choose one of those above." >&2; exit 2

## Search all states of the models of voting, founding and clocks; some minutes; needs spin and gcc
campaign-model: $(VENV)/.test
	$(BIN)/python -m tests.model

## [PICKS=24] Every disk fault at every point of the write path, on real files; some minutes
campaign-faults: $(VENV)/.test
	$(BIN)/python -m tests.faults --picks $(PICKS) --jobs $(WORKERS)

## [MINUTES=5] [SEED=N] [CLUSTER=1] Real nodes lose disks, volumes and links at random, with seeds
## or with --cluster; needs namespaces
campaign-chaos: $(VENV)/.test
	$(BIN)/python -m tests.chaos --minutes $(or $(MINUTES),5) $(if $(SEED),--seed $(SEED)) $(if $(CLUSTER),--cluster)

## [SEEDS=100] [FIRST=1] [MINUTES=15] One node hangs or limps: clients must be served, and doctor must
## name it. In the simulator and then with real nodes; needs namespaces
campaign-service: $(VENV)/.test
	$(BIN)/python -m tests.simulator --shape service --seeds $(SEEDS) --first $(FIRST)
	$(BIN)/python -m tests.lab.service --minutes $(or $(MINUTES),15) --seed $(FIRST)

## [SEEDS=100] [FIRST=1] Clusters with seeds lose disks, move and scale, in the simulator and
## then with real nodes and names; 25 minutes; needs namespaces
campaign-forming: $(VENV)/.test
	$(BIN)/python -m tests.forming --seeds $(SEEDS) --first $(FIRST)
	$(BIN)/python -m tests.forming --lab --first $(FIRST)

## [MINUTES=60] [SEED=N] [PLANT=1] All features and idle clients on three encrypted hosts,
## while the runbooks are played; needs namespaces and openssl
campaign-endurance: $(VENV)/.test
	$(BIN)/python -m tests.endurance --minutes $(or $(MINUTES),60) $(if $(SEED),--seed $(SEED)) $(if $(PLANT),--plant)

## [DISASTERS=50] Destroy a cluster under load and restore it from its archive; 20 s each
campaign-disasters: $(VENV)/.test
	$(BIN)/python -m tests.archive --disasters $(or $(DISASTERS),50)

## [DISASTERS=9] The same with a real S3 server that is killed and slowed; needs micromamba
campaign-s3: $(VENV)/.test $(VENV)/seaweed/bin/weed
	$(BIN)/python -m tests.archive --disasters $(or $(DISASTERS),9) --weed $(VENV)/seaweed/bin/weed

## One user exhausts each limit of a node and of a proxy while another one works; some minutes
campaign-greed: $(VENV)/.test
	GREED_REAL_LIMITS=1 $(BIN)/python -m pytest -o faulthandler_timeout=900 tests/greed

## [MINUTES=5] [SEED=N] Five workers share jobs of each second while workers and leaders fail;
## then the requests of a thousand idle schedules are counted
campaign-schedules: $(VENV)/.test
	$(BIN)/python -m tests.schedules --minutes $(or $(MINUTES),5) $(if $(SEED),--seed $(SEED))
	ASSENT_IDLE_SECONDS=70 $(BIN)/python -m pytest -s -o faulthandler_timeout=600 tests/recipes/test_schedule.py -k idle

## Send garbage to every socket of a cluster under load, for a minute
campaign-garbage: $(VENV)/.test
	ASSENT_GARBAGE_SECONDS=60 $(BIN)/python -m pytest tests/cluster/test_garbage.py

## [SECONDS=30] [FIRST=1] Send broken HTTP/2, protobuf and JSON to the etcd proxy, and read
## damaged files
campaign-fuzz: $(VENV)/.test
	ASSENT_FUZZ_SECONDS=$(SECONDS) ASSENT_FUZZ_SEED=$(FIRST) $(BIN)/python -m pytest -n 2 \
	  -o faulthandler_timeout=$$(($(SECONDS) + 300)) \
	  tests/cluster/test_etcd_garbage.py tests/kvstore/etcd/test_http2.py tests/kvstore/archive/test_formats.py \
	  tests/kvstore/backup/test_bbolt.py tests/raft/replicated/test_values.py

## Kill a node a hundred times while it receives snapshots; half a minute
campaign-kills: $(VENV)/.test
	ASSENT_KILLS=100 $(BIN)/python -m pytest tests/cluster/test_compaction.py -k killed_many_times

## Plant each known bug in a copy of the source, and show which test catches it
campaign-mutants: $(VENV)/.test
	$(BIN)/python -m tests.mutants --jobs $(WORKERS)

## Measure which branches of raft/ the tests run; fails below 97 %
campaign-coverage: $(VENV)/.test
	$(BIN)/python -m pytest -n $(WORKERS) --cov=raft --cov-branch --cov-report=term-missing:skip-covered \
	  --cov-fail-under=97 tests/raft tests/paper tests/interaction tests/golden \
	  tests/kvstore/node/test_*_cluster.py tests/kvstore/node/test_members.py tests/kvstore/backup \
	  tests/kvstore/cli/test_disk.py tests/kvstore/cli/test_refused_directories.py

## Compare the answers of Assent with those of a real etcd, also to random calls; then etcdctl
## uses a cluster whose leaders are killed; three minutes; needs etcd's binary, which make
## installs on x86-64 Linux
campaign-etcd: $(VENV)/.test
	$(BIN)/python -m tests.etcd

## The tests of two client libraries of etcd, etcd3gw and tooz, before a cluster whose leaders
## are killed; three minutes
campaign-suites: $(VENV)/.test $(VENV)/suites/.made
	$(BIN)/python -m tests.etcd.suites --python $(VENV)/suites/bin/python

## PostgreSQL guarded by Patroni before a cluster whose nodes are killed; two minutes;
## needs Debian's packages patroni and postgresql
campaign-patroni: $(VENV)/.test
	$(BIN)/python -m tests.patroni --postgres $(firstword $(wildcard /usr/lib/postgresql/*/bin) .)

## The API server of Kubernetes before a cluster whose leader is killed, and whose machines
## are cut off; some minutes; needs micromamba and 600 MB
campaign-kubernetes: $(VENV)/.test $(VENV)/kubernetes/bin/kube-apiserver
	$(BIN)/python -m tests.kubernetes --programs $(VENV)/kubernetes/bin

## A running API server of Kubernetes and a lock move from a real etcd to Assent and back;
## two minutes; needs Debian with golang-go and golang-etcd-server-dev, and micromamba
campaign-move: $(VENV)/.test $(VENV)/kubernetes/bin/kube-apiserver
	$(BIN)/python -m tests.move --programs $(VENV)/kubernetes/bin

## [STORIES=life] The Helm chart on Kubernetes' real control plane;
## about 25 minutes; needs root, iproute2, micromamba and a clone with the whole history
campaign-chart: $(VENV)/.test $(VENV)/chart/bin/helm
	$(BIN)/python -m tests.chart --programs $(VENV)/chart/bin $(STORIES)

## [STORIES=compose] The lines of the pages on a real Docker engine and under real systemd; about
## 40 minutes; needs root on Debian, mmdebstrap, iproute2, micromamba, 10 GB and the whole history
campaign-engines: $(VENV)/.test
	$(BIN)/python -m tests.engines --cache $(VENV)/engines $(STORIES)

## [STORIES=unit] A machine with its own kernel: the unit, and the chart under a real kubelet, lose
## power and fill their memory; about 25 minutes; needs root on Debian for x86-64, qemu-system-x86,
## mmdebstrap, iproute2, openssh-client, micromamba and 6 GB
campaign-guest: $(VENV)/.test $(VENV)/chart/bin/helm
	$(BIN)/python -m tests.guest --cache $(VENV)/engines --programs $(VENV)/chart/bin $(STORIES)

## Three beats of Celery with a real Redis, while beats and leaders are killed; two minutes;
## needs micromamba
campaign-celery: $(VENV)/.test $(VENV)/redis/.made
	$(BIN)/python -m tests.celery_beats --redis $(VENV)/redis/bin/redis-server

## A program with typed settings and a job under real uWSGI and gunicorn, which are reloaded;
## two minutes; needs a C compiler and the headers of Python
campaign-servers: $(VENV)/.test $(BIN)/uwsgi
	$(BIN)/python -m tests.web_servers

## [KILLS=20] The example for FastAPI as two replicas under uvicorn, while leaders are killed;
## four minutes
campaign-fastapi: $(VENV)/.test
	$(BIN)/python -m tests.web_servers.replicas --kills $(or $(KILLS),20)

## [KILLS=10] The example for Django under gunicorn and uvicorn, and the manual's SQL, while leaders
## are killed and holders are paused; some minutes; needs Debian's package postgresql
campaign-django: $(VENV)/.test $(VENV)/.psycopg
	$(BIN)/python -m tests.web_servers.bank --rounds $(or $(KILLS),10) \
	  --postgres $(firstword $(wildcard /usr/lib/postgresql/*/bin) .)

## Test with the lowest versions of libraries that setup.cfg allows; needs Python 3.11
# One test expects a warning that Celery's own scheduler would differ, which that of 5.3 does not.
campaign-lowest: $(VENV)/lowest/.made
	$(VENV)/lowest/bin/python -m pytest -n $(WORKERS) $(addprefix tests/,$(LIBRARY_TESTS)) \
	  --deselect tests/recipes/test_celery_beat.py::test_a_departure_from_celery_is_logged

## [PYTHONS=3.13] A short tour with encryption, etcd proxy and web UI on Python 3.12 to 3.15;
## needs micromamba
campaign-pythons: $(PYTHONS:%=$(VENV)/pythons/%/.made)
	for each in $(PYTHONS); do echo "Python $$each"; \
	  $(VENV)/pythons/$$each/bin/python -m pytest tests/cluster/test_short_tour.py || exit; done

## Measure stores of gigabytes, and etcd beside them; an hour, 12 GiB of memory and 40 of disk
campaign-large: $(VENV)/.run
	$(BIN)/python -m bench.large

## Measure the figures of bench/README.md; up to two hours
# If a program misses its target, the others still run. The table at the end shows it.
campaign-figures: $(VENV)/.run
	-$(BIN)/python -m bench.deployed
	-for each in $(FIGURES); do $(BIN)/python -m bench.$$each; done
	-$(BIN)/python -m bench.failover --etcd
	-$(BIN)/python -m bench.failover --clean
	-$(BIN)/python -m bench.steady --seconds 1800
	$(BIN)/python -m bench.summary

## Kill the leader 20 times; fails if the next put takes more than 350 ms (median); then
## restart it cleanly 20 times; fails if the slowest put takes more than 100 ms (median)
campaign-failover: $(VENV)/.run
	$(BIN)/python -m bench.failover --kills 20
	$(BIN)/python -m bench.failover --clean --kills 20

## Five minutes of full load; fails if there is an election
campaign-steady: $(VENV)/.run
	$(BIN)/python -m bench.steady --seconds 300

# Environments and programs, which are installed when a target needs them.

$(BIN)/python:
	$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11) and "Python 3.11 or newer is needed: make PYTHON=…")'
	$(PYTHON) -m venv $(VENV)

# It has no pins, so that it runs wherever an installation of Assent does.
$(VENV)/.run: setup.cfg pyproject.toml | $(BIN)/python
	$(BIN)/python -m pip install --quiet --disable-pip-version-check -e '.[run]'
	touch $@

$(VENV)/.test: setup.cfg pyproject.toml $(CONSTRAINTS) | $(BIN)/python
	$(BIN)/python $(INSTALL) -e '.[run,test]'
	touch $@ $(VENV)/.run

$(VENV)/.docs: docs/requirements.txt $(CONSTRAINTS) | $(BIN)/python
	$(BIN)/python $(INSTALL) -r docs/requirements.txt
	touch $@

$(VENV)/.tool-%: $(CONSTRAINTS) | $(BIN)/python
	$(BIN)/python $(INSTALL) $*
	touch $@

$(VENV)/seaweed/bin/weed:
	micromamba create --quiet --yes --prefix $(abspath $(VENV))/seaweed --override-channels --channel conda-forge \
	  'seaweedfs>=4.18'

$(VENV)/chart/bin/helm: | $(VENV)/.test
	micromamba create --quiet --yes --prefix $(abspath $(VENV))/chart --override-channels --channel conda-forge \
	  kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 kubernetes-helm=4 etcd openssl \
	  'seaweedfs>=4.18'

# Celery is installed already, and pip 23.0 cannot resolve its extra together with the constraints.
$(VENV)/redis/.made: | $(VENV)/.test
	micromamba create --quiet --yes --prefix $(abspath $(@D)) --override-channels --channel conda-forge redis-server
	$(BIN)/python -m pip install --quiet --disable-pip-version-check 'celery[redis]'
	touch $@

$(BIN)/uwsgi: | $(VENV)/.test
	$(BIN)/python -m pip install --quiet --disable-pip-version-check 'uwsgi>=2.0.23'

$(VENV)/.psycopg: | $(VENV)/.test
	$(BIN)/python -m pip install --quiet --disable-pip-version-check 'psycopg[binary,pool]>=3.2'
	touch $@

$(VENV)/suites/.made:
	python3 -m venv $(VENV)/suites
	$(VENV)/suites/bin/pip install --quiet --disable-pip-version-check etcd3gw psycopg2-binary \
	  'tooz[ipc,redis,mysql,zookeeper,memcached,kubernetes]' fixtures testtools oslotest pytest
	touch $@

$(VENV)/pythons/%/.made: setup.cfg $(CONSTRAINTS)
	micromamba create --quiet --yes --prefix $(abspath $(@D)) --override-channels --channel conda-forge python=$* pip
	$(@D)/bin/python $(INSTALL) -e '.[http]' pytest pytest-xdist
	touch $@

$(VENV)/kubernetes/bin/kube-apiserver:
	micromamba create --quiet --yes --prefix $(VENV)/kubernetes --override-channels --channel conda-forge \
	  kubernetes-server=1.34 kubernetes-client=1.34 openssl

# Old versions have no wheels for newer Pythons.
$(VENV)/lowest/.made: setup.cfg | $(VENV)/.tool-uv
	$(PYTHON) -c 'import sys; sys.exit(sys.version_info >= (3, 12) and "Python 3.11 is needed: make PYTHON=…")'
	$(PYTHON) -m venv --clear --without-pip $(@D)
	$(BIN)/uv pip install --python $(@D)/bin/python --resolution lowest-direct '.[run,test]'
	touch $@

$(VENV)/biome/.$(BIOME): | $(BIN)/python
	$(NPM) install --prefix $(@D) --loglevel error --no-audit --no-fund --ignore-scripts @biomejs/biome@$(BIOME)
	touch $@

$(VENV)/actionlint/bin/actionlint: | $(BIN)/python
	micromamba create --quiet --yes --prefix $(abspath $(VENV))/actionlint --override-channels --channel conda-forge \
	  actionlint=1.7 shellcheck

$(VENV)/helm/bin/helm: | $(BIN)/python
	micromamba create --quiet --yes --prefix $(abspath $(VENV))/helm --override-channels --channel conda-forge \
	  kubernetes-helm=4
