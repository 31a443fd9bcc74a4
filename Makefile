# Each target installs what it needs.
SHELL      := /bin/bash
VERSION    ?=
PG         ?= 18
BASE       ?= postgres:$(PG)
IMAGE      ?= pgquorum:$(PG)
GATEWAY    ?= pgquorum-gateway
GO_FILES    = $(shell git ls-files -co --exclude-standard '*.go')
VARIANTS    = $(shell grep -hB3 '^\s*onlyVariants' e2e/*_test.go | grep -o '^func Test\w*' | cut -c6- | paste -sd'|')
SEED       ?= 1
SEEDS      ?= 500
START      ?= 1
ROUNDS     ?= 10
HOURS      ?= 1
FUZZ_TIME  ?= 30s
export CGO_ENABLED := 0
# vet, the linter and the tests then share one set of compiled packages, in any checkout.
export GOFLAGS += -trimpath
export PGQUORUM_IMAGE = $(IMAGE)
export PGQUORUM_GATEWAY_IMAGE = $(GATEWAY)
STACK      := go run ./e2e/cmd/stack

.DEFAULT_GOAL := help
.PHONY: help build images image gateway-image release release-trial workflows unit-arm64 up down destroy status logs kill-primary test test-slow unit lint sim sim-seed sim-soak model model-large contract majors \
	e2e scenarios machines variants monitoring official podman nomad other-backups ceph idle-requests regress chaos soak-sessions apps power-cuts bench bench-goals bench-failover bench-release bench-stalls bench-starvation bench-throughput bench-gateway bench-store bench-backup bench-growth pictures size rss fuzz mutants mutants-containers fmt clean needs

help: ## this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / {printf "  %-17s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

needs:
	@images/prepare go docker compose

build: ## the binary, in bin/
	VERSION='$(VERSION)' images/compile bin/pgquorum

images: ## the base images, from the registry, or stand-ins made of Debian packages
	@images/build >/dev/null

image: needs ## the image pgquorum:18 (PG=17, PG=15)
	@images/product $(BASE) $(IMAGE) $(VERSION)

gateway-image: needs ## the image pgquorum-gateway: the program alone, for gateways beside applications
	@images/product $(BASE) $(GATEWAY) '$(VERSION)' gateway

release: ## publish the tagged commit for amd64 and arm64 to REGISTRY=, with its files in bin/release; images/release lists the options
	@images/release

release-trial: needs ## a release to a registry on loopback, of stand-ins for MAJORS='15 17 18': pulled, compared, verified and run. As root, on amd64
	PGQ_PUBLISH='$(or $(MAJORS),15 17 18)' go test -tags e2e -count=1 -timeout 90m -run '^TestPublish$$' -v ./e2e

workflows: ## check .github/workflows with actionlint
	go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12

up: image ## build, start three nodes, wait until they replicate, print the connection string
	@$(STACK) up

down: ## stop the three nodes; the data stays
	@$(STACK) down

destroy: ## stop the three nodes and delete their data
	@$(STACK) destroy

status: ## the cluster's status
	@$(STACK) status

logs: ## the nodes' logs
	@$(STACK) logs

kill-primary: ## kill the primary under two running clients; print the outage and the lost rows of each
	@$(STACK) kill-primary

test: ## lint, unit tests, a slice of the simulation, contract tests on the newest Postgres, one failover on containers
	@images/prepare go
	@.ci/suite lint unit seeds image size contract failover

test-slow: ## the rest of CI: govulncheck, race detector, simulation, model check, mutants, older Postgres, all container tests
	@images/prepare go
	@.ci/suite vulnerabilities race simulation model mutants images contract-rest containers

unit: ## tests that need nothing but Go
	@.ci/suite unit

unit-arm64: ## the program's unit tests, compiled for arm64, under qemu-user
	@.ci/suite unit-arm64

lint: ## go vet, golangci-lint, govulncheck
	@.ci/suite lint vulnerabilities

sim: ## the simulation, SEEDS=500
	@PGQ_SIM_SEEDS=$(SEEDS) .ci/suite simulation

sim-seed: ## one seed of the simulation again, with its history, minimised if it fails: SEED=
	go test -count=1 -v ./sim -run 'TestSeed$$' -args -seed $(SEED)

sim-soak: ## the simulation on SEEDS=500 seeds from START=1, in slices as long as you like
	go test -count=1 -timeout 0 -v ./sim -run 'TestSeeds$$' -args -seeds $(SEEDS) -start $(START)

model: ## the model check: every state of small clusters within its bounds, and its mutants with their counterexamples
	go test -count=1 -timeout 30m -v ./model

model-large: ## the same with larger bounds: half an hour, 6 GB of memory
	go test -count=1 -timeout 0 -v ./model -run TestWorlds -args -large

contract: ## the tests against real Postgres 15, 17 and 18; CI runs only a part of them on 17
	@PGQ_CONTRACT=all .ci/suite images contract contract-rest

majors: MAJORS := 19 18-19 13 13-18
majors: ## contract tests, failover, backup and restore on Postgres 19, and on 13 for 14, and their upgrades; with a registry also MAJORS='14 14-18'
	@images/prepare go
	@PGQ_MAJORS='$(MAJORS)' .ci/suite majors

e2e: ## the tests on containers; one of them: RUN=TestName
	@PGQ_E2E_RUN='$(RUN)' .ci/suite images containers

scenarios: image ## every file of e2e/scenarios on containers; some of them: SCENARIO=part of a name
	PGQ_SCENARIOS='$(or $(SCENARIO),all)' go test -tags e2e -count=1 -timeout 60m -run '^TestScenarios$$' -v ./e2e

machines: image ## three simulated machines, with plain Docker and as a Swarm: every fault with its outage. As root, on Linux
	PGQ_MACHINES=all go test -tags e2e,bench -count=1 -timeout 30m -run '^Test(Machines|Swarm)$$' -v ./e2e

variants: image gateway-image ## container tests for which CI has no time: other numbers of nodes, lost ones, hung and full disks, other images, new secrets
	@for major in 17 15; do images/product postgres:$$major $(firstword $(subst :, ,$(IMAGE))):$$major $(VERSION) || exit; done
	PGQ_VARIANTS=1 go test -tags e2e -count=1 -timeout 2h -run '^($(VARIANTS))$$' -v ./e2e

monitoring: image ## a browser, Prometheus and a script watch a cluster while its primary dies
	PGQ_MONITORING=1 go test -tags e2e -count=1 -timeout 20m -run '^TestMonitoring$$' -v ./e2e

official: ## a single server on ours and on the image it was made from, started in several ways: BASE=postgres:18, or 18, 17 and 15
	@images/prepare go docker
	PGQ_OFFICIAL='$(if $(filter file,$(origin BASE)),postgres:18 postgres:17 postgres:15,$(BASE))' \
		go test -tags e2e -count=1 -timeout 90m -parallel 4 -run '^TestOfficial$$' -v ./e2e

podman: image ## the tutorial and a reboot on Podman, rootful and rootless, with both Compose providers. As root, on Linux
	@e2e/podman/image >/dev/null
	PGQ_PODMAN=1 go test -tags e2e -count=1 -timeout 40m -run '^TestPodman$$' -v ./e2e

nomad: image ## the tasks of the Nomad job in Docker, with its capabilities, volumes and timeouts
	go -C examples/nomad test -tags e2e -count=1 -v .

other-backups: image ## pgBackRest beside a cluster, as docs/guides/backup.md says: it restores everything after a failover
	PGQ_OTHER_BACKUPS=1 go test -tags e2e -count=1 -timeout 20m -run '^TestOtherBackups$$' -v ./e2e

ceph: image ## Ceph's S3 gateway, also with TLS and an object lock: the bucket's tests, and a cluster's backup and restore
	PGQ_CEPH="$$(images/ceph)" && export PGQ_CEPH && go test -count=1 -v ./backup/bucket && \
		go test -tags e2e -count=1 -timeout 30m -run '^TestCeph$$' -v ./e2e

idle-requests: image ## what an idle cluster asks of its bucket in LENGTH=1h, against the limit for a day
	PGQ_BENCH_LENGTH=$(LENGTH) go test -tags e2e,bench -count=1 -timeout 0 -run '^TestIdleRequests$$' -v ./e2e

regress: image ## the tests of Postgres itself and of two drivers, without and through a gateway; one of them: SUITE=pgx, or postgres, isolation, libpq, node
	go test -tags e2e,bench -count=1 -timeout 90m -run '^TestRegress$$/$(SUITE)' -v ./e2e

chaos: image ## random faults under all checkers for HOURS=1; repeat a run with SEED= and ROUND=; or one of e2e/scenarios: SCENARIO=name
	PGQ_CHAOS_HOURS=$(HOURS) PGQ_CHAOS_ROUND=$(ROUND) PGQ_SEED=$(if $(filter file,$(origin SEED)),,$(SEED)) PGQ_SCENARIOS='$(SCENARIO)' \
		go test -tags e2e,bench -count=1 -timeout 0 -run '^TestChaos$$' -v ./e2e

power-cuts: ROUNDS := 50
power-cuts: image ## all nodes lose their power at once, and what was not synced, ROUNDS=50 times, under load and in failovers. As root, on Linux
	PGQ_POWER_CUTS=$(ROUNDS) go test -tags e2e -count=1 -timeout 0 -run '^TestPowerCuts$$' -v ./e2e

soak-sessions: image ## ROUNDS=200 failovers and switchovers under clients of a gateway; every answer is checked
	PGQ_BENCH_ROUNDS=$(if $(filter file,$(origin ROUNDS)),200,$(ROUNDS)) go test -tags e2e,bench -count=1 -timeout 0 -run '^TestSoakSessions$$' -v ./e2e

apps: image gateway-image ## real applications behind a gateway, in ROUNDS=10 switchovers and kills; one of them: APP=Redmine
	PGQ_BENCH_ROUNDS=$(ROUNDS) PGQ_BENCH_PART='$(APP)' go test -tags e2e,bench -count=1 -timeout 0 -run '^TestApps$$' -v ./e2e

bench: ROUNDS := 3
bench: gateway-image ## beside Patroni and pg_auto_failover: writes docs/reference/benchmarks.md, ROUNDS=3. Parts are only printed: SYSTEM=Patroni, FAULT=frozen
	PGQ_BENCH_ROUNDS=$(ROUNDS) PGQ_BENCH_SYSTEM='$(SYSTEM)' PGQ_BENCH_FAULT='$(FAULT)' go test -tags e2e,bench -count=1 -timeout 0 -run '^TestBenchPeers$$' -v ./e2e

bench-failover: image ## the outages of every fault, or of FAULT='killed, stays down', in ROUNDS=10; p99 from 100 on. Under CPU saturation: LOAD=writers, or logins
	PGQ_BENCH_ROUNDS=$(ROUNDS) PGQ_BENCH_LOAD=$(LOAD) PGQ_BENCH_FAULT='$(FAULT)' go test -tags e2e,bench -count=1 -timeout 0 -run TestBenchFailover -v ./e2e

bench-goals: ROUNDS := 20
bench-goals: image gateway-image ## the goals for speed with the figures reached; parts of it: PART='gateway commits idle outage'
	PGQ_BENCH_ROUNDS=$(ROUNDS) PGQ_BENCH_PART='$(PART)' go test -tags e2e,bench -count=1 -timeout 0 -run '^TestBenchGoals$$' -v ./e2e

bench-release: ROUNDS := 20
bench-release: image ## outages through the gateway beside release 0.1.0, ROUNDS=20, of FAULT='frozen, cut off, killed, switchover'
	PGQ_BENCH_ROUNDS=$(ROUNDS) PGQ_BENCH_FAULT='$(FAULT)' go test -tags e2e,bench -count=1 -timeout 0 -run '^TestBenchRelease$$' -v ./e2e

bench-stalls: image ## ROUNDS=100 stalls of 1 to 8 s, of the standbys or all nodes: no election, and no session ends
	PGQ_BENCH_ROUNDS=$(if $(filter file,$(origin ROUNDS)),100,$(ROUNDS)) go test -tags e2e,bench -count=1 -timeout 0 -run '^TestBenchStalls$$' -v ./e2e

bench-starvation: image ## beside a single server for LENGTH=10m, then ROUNDS=20 kills; under each of PART=neighbours (LOAD=100), quota and fsync
	PGQ_BENCH_ROUNDS=$(if $(filter file,$(origin ROUNDS)),20,$(ROUNDS)) PGQ_BENCH_LENGTH=$(LENGTH) PGQ_BENCH_LOAD=$(LOAD) PGQ_BENCH_PART='$(PART)' \
		go test -tags e2e,bench -count=1 -timeout 0 -run '^TestBenchStarvation$$' -v ./e2e

bench-throughput: image ## quorum commits a second beside plain Postgres with the same settings, ROUNDS=10 of 5 s for each of 6 cases
	PGQ_BENCH_ROUNDS=$(ROUNDS) go test -tags e2e,bench -count=1 -timeout 60m -run TestBenchThroughput -v ./e2e

bench-store: ROUNDS := 5
bench-store: image ## puts and gets a second of `pgquorum store`, and what a flood of puts does to leases and failovers, ROUNDS=5
	PGQ_BENCH_ROUNDS=$(ROUNDS) go test -tags e2e,bench -count=1 -timeout 60m -run '^TestBenchStore$$' -v ./e2e

bench-backup: image ## time and memory of a backup and a restore of a small database and one of SIZE=10 GB, and what commits pay, ROUNDS=10
	PGQ_BENCH_GB='$(SIZE)' PGQ_BENCH_ROUNDS=$(ROUNDS) go test -tags e2e,bench -count=1 -timeout 0 -run '^TestBenchBackup$$' -v ./e2e

bench-growth: image ## clone, failover, rewind, backup, restore and upgrade beside the plain tools, with MB='1000 10000' and TABLES='1000 10000'
	@images/product postgres:15 $(firstword $(subst :, ,$(IMAGE))):15 $(VERSION)
	PGQ_BENCH_MB='$(MB)' PGQ_BENCH_TABLES='$(TABLES)' go test -tags e2e,bench -count=1 -timeout 0 -run '^TestBenchGrowth$$' -v ./e2e

bench-gateway: ROUNDS := 4
bench-gateway: image ## what clients feel through a gateway, and what it costs, ROUNDS=4; parts of it: PART='pools kept clients logins throughput crowd memory'
	PGQ_BENCH_ROUNDS=$(ROUNDS) PGQ_BENCH_PART='$(PART)' go test -tags e2e,bench -count=1 -timeout 60m -run '^TestBenchGateway$$' -v ./e2e

pictures: image ## the manual's pictures of the status page, in docs/pictures
	@images/prepare chromium
	docs/pictures/capture

size: ## the binary's size against its limit
	@.ci/suite image size

rss: image ## memory of an idle node's processes against its limits
	go test -tags e2e -count=1 -timeout 20m -run '^TestIdleMemory$$' -v ./e2e

fuzz: ## every fuzz target for FUZZ_TIME=30s
	@set -e; for dir in $$(grep -l '^func Fuzz' $(filter %_test.go,$(GO_FILES)) /dev/null | xargs -rn1 dirname | sort -u); do \
		for f in $$(grep -ho '^func Fuzz[A-Za-z0-9_]*' $$dir/*_test.go | cut -c6-); do \
			go test -run '^$$' -fuzz "^$$f$$" -fuzztime $(FUZZ_TIME) ./$$dir; done; done

mutants: ## every mutant of code, model and simulator: its tests must fail
	go test -count=1 -timeout 3h -v -run '^TestMutants$$' ./internal/repocheck -args -mutants all
	go test -count=1 -timeout 60m -v -run '^TestMutants' ./model
	go test -count=1 -timeout 0 -v -run '^TestMutant' ./sim -args -mutants

mutants-containers: image ## mutants as images: their scenarios on containers must fail on them
	go test -tags e2e,bench -count=1 -timeout 0 -v -run '^TestContainerMutants$$' ./internal/repocheck -args -mutants all

fmt: ## format
	gofmt -w $(GO_FILES)

clean: ## remove what the build made here; images and volumes stay
	rm -rf bin .cache
