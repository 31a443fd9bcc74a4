# Targets of earlier releases, with their variables. A new test needs none: `make e2e RUN=` and `make bench RUN=` find it.

E2E_ALIASES := apps ceph chaos machines monitoring official other-backups podman power-cuts regress release-trial rss scenarios \
	soak-sessions variants
BENCH_ALIASES := bench-backup bench-failover bench-gateway bench-goals bench-growth bench-release bench-stalls bench-starvation \
	bench-store bench-throughput idle-requests
.PHONY: $(E2E_ALIASES) $(BENCH_ALIASES) images majors nomad size unit-arm64 workflows

$(E2E_ALIASES): needs-go
	@$(PARAMETERS) $(TESTRUN) -run '$(TESTS)' e2e

$(BENCH_ALIASES): needs-go
	@$(PARAMETERS) $(TESTRUN) -run '$(TESTS)' bench

apps:             TESTS = TestApps
apps:             PART = $(APP)
ceph:             TESTS = ^TestCeph
chaos:            TESTS = TestChaos
chaos:            HOURS ?= 1
machines:         TESTS = ^Test(Machines|MachineProcedures|Swarm|SwarmUpdates)$$
monitoring:       TESTS = TestMonitoring
official:         TESTS = TestOfficialSetups
official:         BASES = $(or $(call given,BASE),postgres:18 postgres:17 postgres:15)
# The test builds on BASE itself, under other names than IMAGE.
official:         TESTRUN += -base postgres:$(PG)
other-backups:    TESTS = TestOtherBackups
podman:           TESTS = TestPodman
power-cuts:       TESTS = TestPowerCuts
regress:          TESTS = TestRegress/$(SUITE)
release-trial:    TESTS = TestPublish
release-trial:    MAJORS ?= 15 17 18
rss:              TESTS = TestIdleMemory
scenarios:        TESTS = ^Test(Long)?Scenarios$$/$(filter-out all,$(SCENARIO))
soak-sessions:    TESTS = TestSoakSessions
variants:         TESTS = .

bench-backup:     TESTS = TestBenchBackup
bench-backup:     GB = $(SIZE)
bench-failover:   TESTS = TestBenchFailover
bench-gateway:    TESTS = TestBenchGateway
bench-goals:      TESTS = TestBenchGoals
bench-growth:     TESTS = TestBenchGrowth
bench-release:    TESTS = TestBenchRelease
bench-stalls:     TESTS = TestBenchStalls
bench-starvation: TESTS = TestBenchStarvation
bench-store:      TESTS = TestBenchStore
bench-throughput: TESTS = TestBenchThroughput
idle-requests:    TESTS = TestIdleRequests

bench-gateway:                                     ROUNDS ?= 4
bench-store:                                       ROUNDS ?= 5
apps bench-backup bench-failover bench-throughput: ROUNDS ?= 10
bench-goals bench-release bench-starvation:        ROUNDS ?= 20
power-cuts:                                        ROUNDS ?= 50
bench-stalls:                                      ROUNDS ?= 100
soak-sessions:                                     ROUNDS ?= 200

size unit-arm64 workflows: needs-go
	@$(TESTRUN) $@

images:
	@images/build >/dev/null

nomad: needs-go
	@$(TESTRUN) -suite nomad e2e

# MAJORS lists versions, and upgrades such as 18-19.
majors: MAJORS ?= 19 18-19 13 13-18
majors: VERSIONS = $(strip $(foreach major,$(MAJORS),$(if $(findstring -,$(major)),,$(major))))
majors: needs-go
	@$(if $(VERSIONS),$(TESTRUN) -pg '$(VERSIONS)' contract)
	@$(PARAMETERS) $(TESTRUN) -run TestOtherMajors e2e
