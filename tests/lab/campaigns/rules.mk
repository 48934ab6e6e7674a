# The long tests and measurements. The Makefile includes this file.

# Only the command line names a campaign: some systems have a NAME in the environment.
NAME   :=
PICKS  ?= 24

# A campaign is a rule campaign-NAME. The lines with ## above it are its entry in the list.

LIST_CAMPAIGNS = echo 'make campaign NAME=… runs one of these:'; awk ' \
  /^\#\# / { text = text indent substr($$0, 4); indent = sprintf("\n%14s", "") } \
  /^campaign-[a-z0-9]+:/ { printf "  %-11s %s\n", substr($$1, 10, length($$1) - 10), text; text = indent = "" }' \
  tests/lab/campaigns/rules.mk

campaign: $(addprefix campaign-,$(NAME))
	@$(if $(NAME),:,$(LIST_CAMPAIGNS))

campaign-%:
	@$(LIST_CAMPAIGNS)
	@echo "There is no campaign $*. Choose one of those above." >&2; exit 2

## Search all states of the models of voting, founding and clocks; some minutes; needs spin and gcc
campaign-model: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.model

## [PICKS=24] [FIRST=1] Every disk fault at every point of the write path, on real files; some minutes
campaign-faults: $(VENV)/.test
	$(BIN)/python -m tests.simulator.faults --picks $(PICKS) --first $(FIRST) --jobs $(WORKERS)

## [MINUTES=5] [SEED=N] [CLUSTER=1] Real nodes lose disks, volumes and links at random, with seeds
## or with --cluster; needs namespaces
campaign-chaos: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.chaos --minutes $(or $(MINUTES),5) $(if $(SEED),--seed $(SEED)) $(if $(CLUSTER),--cluster)

## [SEEDS=100] [FIRST=1] [MINUTES=15] One node hangs or limps: clients must be served, and doctor must
## name it. In the simulator and then with real nodes; needs namespaces
campaign-service: $(VENV)/.test
	failed=0; \
	$(BIN)/python -m tests.simulator --shape service --seeds $(SEEDS) --first $(FIRST) || failed=1; \
	$(BIN)/python -m tests.simulator --shape json --seeds $(SEEDS) --first $(FIRST) --seconds 10 || failed=1; \
	$(BIN)/python -m tests.simulator --shape locks --seeds $(SEEDS) --first $(FIRST) --seconds 10 || failed=1; \
	$(BIN)/python -m tests.simulator --shape seeded-locks --seeds $(SEEDS) --first $(FIRST) --seconds 10 || failed=1; \
	$(BIN)/python -m tests.simulator --shape recipes --seeds $(SEEDS) --first $(FIRST) --seconds 6 || failed=1; \
	$(BIN)/python -m tests.simulator --shape seeded-recipes --seeds $(SEEDS) --first $(FIRST) --seconds 6 || failed=1; \
	$(BIN)/python -m tests.simulator --shape wrong-date --seeds $(SEEDS) --first $(FIRST) --seconds 6 || failed=1; \
	$(BIN)/python -m tests.lab.service --minutes $(or $(MINUTES),15) --seed $(FIRST) && exit $$failed

## [FIRST=1] [MINUTES=15] Outages of any length and restarts behind a long log, with real nodes: no lease
## ends early or lives forever, no job is lost, and no node serves its past
campaign-outages: $(VENV)/.test
	$(BIN)/python -m tests.lab.outages --minutes $(or $(MINUTES),15) --seed $(FIRST)

## [MINUTES=30] [SEED=N] Late answers, slow disks and CPU quotas: calls succeed, and leases stay;
## needs namespaces, golang-go and golang-etcd-server-dev
campaign-slow: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.slow --minutes $(or $(MINUTES),30) $(if $(SEED),--seed $(SEED))

## [MINUTES=10] [SEED=N] The checks of slow, while a crowd of clients starts or reconnects under a CPU
## quota; fails for a known fault; needs namespaces, golang-go and golang-etcd-server-dev
campaign-crowd: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.slow --kind crowd --minutes $(or $(MINUTES),10) $(if $(SEED),--seed $(SEED))

## [MINUTES=15] [SEED=N] The example for plain ZeroMQ and the package for Node.js,
## while nodes and clients fail; needs namespaces and npm
campaign-zeromq: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.zeromq --minutes $(or $(MINUTES),15) $(if $(SEED),--seed $(SEED))

## [SEED=N] The Python client, the package for Node.js and the example for plain ZeroMQ behind HAProxy,
## while nodes fail and restart; about 15 minutes; needs namespaces, npm and Debian's package haproxy
campaign-balancer: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.balancer $(if $(SEED),--seed $(SEED))

## [PARTS=jobs] The wheel on Windows' CPython, and the package for Node.js, under Wine;
## about 15 minutes; needs x86-64, micromamba, npm and Debian's packages wine and wine64
campaign-windows: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.windows --cache $(VENV)/windows $(if $(PARTS),--parts $(PARTS))

## [FIRST=1] [MINUTES=15] Nodes under a hard limit of memory are restarted, rebuilt, filled and emptied
campaign-memory: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.memory --minutes $(or $(MINUTES),15) --seed $(FIRST)

## [JOBS=300000] The workers of the guides do a day's jobs, without any fault: no error, election or long
## turn; about ten minutes; needs npm
campaign-workday: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.workday $(if $(JOBS),--jobs $(JOBS))

## [SEEDS=100] [FIRST=1] A drawn class of the library goes through edits, stops, crashes and rollbacks
campaign-releases: $(VENV)/.test
	ASSENT_FIRST_SEED=$(FIRST) ASSENT_RELEASE_SEEDS=$(SEEDS) $(BIN)/python -m pytest -q \
		tests/nightly/raft/guard/test_releases.py tests/nightly/raft/guard/test_habits.py

## [SEEDS=100] [FIRST=1] Clusters with seeds lose disks, move and scale, in the simulator and
## then with real nodes and names; 25 minutes; needs namespaces
campaign-forming: $(VENV)/.test
	$(BIN)/python -m tests.simulator.forming --seeds $(SEEDS) --first $(FIRST)
	$(BIN)/python -m tests.simulator.forming --lab --first $(FIRST)

## [MINUTES=60] [SEED=N] [PLANT=1] All features and idle clients on three encrypted hosts,
## while the runbooks are played; needs namespaces and openssl
campaign-endurance: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.endurance --minutes $(or $(MINUTES),60) $(if $(SEED),--seed $(SEED)) $(if $(PLANT),--plant)

## [DISASTERS=50] [STORIES=20] [SEED=N] Destroy a cluster under load and restore it from its archive,
## 20 s each; each story of a minute draws copied disks, old volumes that return, and a second archive
campaign-disasters: $(VENV)/.test
	$(BIN)/python -m tests.system.archive --disasters $(or $(DISASTERS),50) --stories $(or $(STORIES),20) $(if $(SEED),--seed $(SEED))

## [DISASTERS=9] [SEED=N] The same with a real S3 server that is killed and slowed; needs micromamba
campaign-s3: $(VENV)/.test $(VENV)/seaweed/bin/weed
	$(BIN)/python -m tests.system.archive --disasters $(or $(DISASTERS),9) --weed $(VENV)/seaweed/bin/weed $(if $(SEED),--seed $(SEED))

## One user exhausts each limit of a node and of a proxy while another one works; some minutes;
## needs two idle cores
campaign-greed: $(VENV)/.test
	GREED_REAL_LIMITS=1 $(BIN)/python -m pytest -o faulthandler_timeout=900 tests/lab/campaigns/greed

## [MINUTES=5] [SEED=N] Five workers share jobs of each second while workers and leaders fail;
## then the requests of a thousand idle schedules are counted
campaign-schedules: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.schedules --minutes $(or $(MINUTES),5) $(if $(SEED),--seed $(SEED))
	ASSENT_IDLE_SECONDS=70 $(BIN)/python -m pytest -s -o faulthandler_timeout=600 tests/unit/kvstore/recipes/schedules/test_schedule.py -k idle

## [SEEDS=100] [FIRST=1] Each recipe against a plain model of its guarantee, while programs are paused,
## cut off and cancelled; up to half an hour
campaign-recipes: $(VENV)/.test
	ASSENT_FIRST_SEED=$(FIRST) ASSENT_WORLD_SEEDS=$(SEEDS) $(BIN)/python -m pytest -n $(WORKERS) \
	  tests/unit/kvstore/recipes/promises tests/nightly/kvstore/recipes/promises

## [SECONDS=30] [FIRST=1] Send garbage to every socket of a cluster under load, for a minute; then
## search for habits of well-formed ZeroMQ clients that do harm
campaign-garbage: $(VENV)/.test
	ASSENT_GARBAGE_SECONDS=60 $(BIN)/python -m pytest tests/nightly/cluster/test_garbage.py
	$(BIN)/python -m tests.system.cluster.habit_search --seconds $(SECONDS) --first $(FIRST)

## [SECONDS=30] [FIRST=1] Send broken HTTP/2, protobuf and JSON to the etcd proxy, send odd JSON to a node,
## read damaged files, and apply random logs of recipes
campaign-fuzz: $(VENV)/.test
	ASSENT_FUZZ_SECONDS=$(SECONDS) ASSENT_FUZZ_SEED=$(FIRST) $(BIN)/python -m pytest -n 2 \
	  -o faulthandler_timeout=$$(($(SECONDS) + 300)) \
	  tests/nightly/cluster/test_etcd_garbage.py tests/unit/kvstore/etcd/http2/test_http2.py tests/unit/kvstore/archive/test_formats.py \
	  tests/unit/kvstore/backup/test_bbolt.py tests/unit/raft/replicated/test_values.py \
	  tests/unit/kvstore/gateway/json/test_json_mistakes.py tests/unit/kvstore/protocol/test_wait_frames.py \
	  tests/unit/kvstore/protocol/test_recipe_bodies.py tests/unit/kvstore/state_machine/recipes/test_random_logs.py \
	  tests/unit/kvstore/state_machine/recipes/test_turn_times.py

## Kill a node a hundred times while it receives snapshots; half a minute
campaign-kills: $(VENV)/.test
	ASSENT_KILLS=100 $(BIN)/python -m pytest tests/nightly/cluster/test_compaction.py -k killed_many_times

## Plant each known bug in a copy of the source, and show which test catches it
campaign-mutants: $(VENV)/.test
	$(BIN)/python -m tests.promises.mutants --jobs $(WORKERS)

## Measure which branches of raft/ the tests run; fails below 97 %
campaign-coverage: $(VENV)/.test
	$(BIN)/python -m pytest -n $(WORKERS) --cov=raft --cov-branch --cov-report=term-missing:skip-covered \
	  --cov-fail-under=97 tests/unit/raft tests/unit/paper tests/unit/interaction tests/promises/golden \
	  tests/system/raft tests/nightly/raft tests/nightly/golden \
	  tests/unit/kvstore/node/test_*_cluster.py tests/unit/kvstore/node/test_members.py tests/unit/kvstore/backup \
	  tests/unit/kvstore/cli/admin/test_disk.py tests/nightly/kvstore/cli/serve/test_refused_directories.py

## [SEED=N] Compare the answers of Assent with those of a real etcd, also to random calls; then etcdctl
## uses a cluster whose leaders are killed; three minutes; needs etcd's binary, which make
## installs on x86-64 Linux
campaign-etcd: $(VENV)/.test
	$(BIN)/python -m tests.system.etcd $(if $(SEED),--seed $(SEED))

## The tests of two client libraries of etcd, etcd3gw and tooz, before a cluster whose leaders
## are killed; three minutes
campaign-suites: $(VENV)/.test $(VENV)/suites/.made
	$(BIN)/python -m tests.system.etcd.suites --python $(VENV)/suites/bin/python

## PostgreSQL guarded by Patroni before a cluster whose nodes are killed; two minutes;
## needs Debian's packages patroni and postgresql
campaign-patroni: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.patroni --postgres $(firstword $(wildcard /usr/lib/postgresql/*/bin) .)

## The API server of Kubernetes before a cluster whose leader is killed, and whose machines
## are cut off; some minutes; needs micromamba and 600 MB
campaign-kubernetes: $(VENV)/.test $(VENV)/kubernetes/bin/kube-apiserver
	$(BIN)/python -m tests.lab.campaigns.kubernetes --programs $(VENV)/kubernetes/bin

## A running API server of Kubernetes and a lock move from a real etcd to Assent and back;
## two minutes; needs Debian with golang-go and golang-etcd-server-dev, and micromamba
campaign-move: $(VENV)/.test $(VENV)/kubernetes/bin/kube-apiserver
	$(BIN)/python -m tests.lab.campaigns.move --programs $(VENV)/kubernetes/bin

## [STORIES=life] The Helm chart on Kubernetes' real control plane;
## about 25 minutes; needs root, iproute2, micromamba and a clone with the whole history
campaign-chart: $(VENV)/.test $(VENV)/chart/bin/helm
	$(BIN)/python -m tests.lab.campaigns.chart --programs $(VENV)/chart/bin $(STORIES)

## [STORIES=compose] The lines of the pages on a real Docker engine and under real systemd; about
## 40 minutes; needs root on Debian, mmdebstrap, iproute2, micromamba, 10 GB and the whole history
campaign-engines: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.engines --cache $(VENV)/engines $(STORIES)

## [STORIES=unit] A machine with its own kernel: the unit, and the chart under a real kubelet, lose
## power and fill their memory; about 25 minutes; needs root on Debian for x86-64, qemu-system-x86,
## mmdebstrap, iproute2, openssh-client, micromamba, 6 GB and the whole history
campaign-guest: $(VENV)/.test $(VENV)/chart/bin/helm
	$(BIN)/python -m tests.lab.campaigns.guest --cache $(VENV)/engines --programs $(VENV)/chart/bin $(STORIES)

## [SEED=N] Three beats of Celery with a real Redis, while beats and leaders are killed; two minutes;
## needs micromamba
campaign-celery: $(VENV)/.test $(VENV)/redis/.made
	$(BIN)/python -m tests.lab.campaigns.celery_beats --redis $(VENV)/redis/bin/redis-server $(if $(SEED),--seed $(SEED))

## A program with typed settings and a job under real uWSGI and gunicorn, which are reloaded;
## two minutes; needs a C compiler and the headers of Python
campaign-servers: $(VENV)/.test $(BIN)/uwsgi
	$(BIN)/python -m tests.lab.campaigns.web_servers

## [KILLS=20] The example for FastAPI as two replicas under uvicorn, while leaders are killed;
## some minutes; needs two idle cores
campaign-fastapi: $(VENV)/.test
	$(BIN)/python -m tests.lab.campaigns.web_servers.replicas --kills $(or $(KILLS),20)

## [KILLS=10] The example for Django under gunicorn and uvicorn, its task, and the manual's SQL, while
## leaders and workers are killed or paused; ten minutes; needs Debian's package postgresql
campaign-django: $(VENV)/.test $(VENV)/.psycopg
	$(BIN)/python -m tests.lab.campaigns.web_servers.bank --rounds $(or $(KILLS),10) \
	  --postgres $(firstword $(wildcard /usr/lib/postgresql/*/bin) .)

## [AXES=watches-own] Measure how the cost grows with watches, leases, connections, waiters and workers;
## five minutes; needs golang-go and golang-etcd-server-dev
campaign-growth: $(VENV)/.run
	$(BIN)/python -m bench.growth $(if $(AXES),--axes $(AXES))

## Kill the leader 20 times; fails if the next put takes more than 350 ms (median); then
## restart it cleanly 20 times; fails if the slowest put takes more than 100 ms (median)
campaign-failover: $(VENV)/.run
	$(BIN)/python -m bench.failover --kills 20
	$(BIN)/python -m bench.failover --clean --kills 20

## Five minutes of full load; fails if there is an election
campaign-steady: $(VENV)/.run
	$(BIN)/python -m bench.steady --seconds 300

# Programs that are installed when a campaign needs them.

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
	$(PYTHON) -m venv $(VENV)/suites
	$(VENV)/suites/bin/pip install --quiet --disable-pip-version-check etcd3gw psycopg2-binary \
	  'tooz[ipc,redis,mysql,zookeeper,memcached,kubernetes]' fixtures testtools oslotest pytest
	touch $@

$(VENV)/kubernetes/bin/kube-apiserver:
	micromamba create --quiet --yes --prefix $(VENV)/kubernetes --override-channels --channel conda-forge \
	  kubernetes-server=1.34 kubernetes-client=1.34 openssl
