# Everything a developer or CI runs. `make help` lists it. Needs Go; what else is needed is fetched, by version, into
# .tools, which git ignores. Only the check of generated code wants npm too, and says so where it is missing.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DELETE_ON_ERROR:
MAKEFLAGS += --no-builtin-rules --no-print-directory

GO ?= go

# `lint` and `modules` run go vet. With go test it would analyze all dependencies again for each kind of build, in some 40 s each.
GOTEST = $(GO) test -vet=off

# Both are relative to this folder, whose own path may have spaces and brackets. No recipe names it without quotes.
TOOLS := .tools
BIN := bin

# Each test declares its tier: see .github/CONTRIBUTING.md. The targets of one run append their results to RESULTS.
RESULTS := $(BIN)/test-results.json
TIERS = mkdir -p $(BIN) && E2E_GRPCURL="$$PWD/$(TOOLS)/grpcurl" E2E_GHZ="$$PWD/$(TOOLS)/ghz" E2E_APIDIFF="$$PWD/$(TOOLS)/apidiff" \
	$(GO) run ./e2e/internal/tiers -go $(GO) -log $(RESULTS)

# Whether a skip that the test has not declared fails `make gate` and `make test-all`.
STRICT ?= true

# Packages that are tested concurrently, and clusters on the real clock that run concurrently. No simulation runs beside the latter:
# starved nodes take each other for dead.
P ?= $(shell getconf _NPROCESSORS_ONLN)
SIDE_BY_SIDE ?= 3
SIMULATED = -p $(P) -- -timeout 20m
REAL_TIME = -p 1 -- -count=1 -timeout 30m -parallel $(SIDE_BY_SIDE)
.NOTPARALLEL:

# GOGC of simulations: their heaps are a few MB, and the collector took a third of the time.
TEST_GOGC ?= 400

# Inputs that `make fuzz-briefly` gives to each fuzz target. A number and not a time, because Go's fuzzer now and then calls the
# end of its time a failure.
FUZZ_INPUTS ?= 1000

# The seed of property tests, so that a commit that passes once passes always. With 0 each run takes another, and may find a new case.
export RAPID_SEED ?= 1

# How many clusters `make sim` simulates, and from which seed on. `make soak` takes as many as asked too.
SEEDS ?= 600
FROM ?= 1

# The seed of `make fresh`, which prints it.
SEED := $(shell date +%s)

# How long `make fuzz` tries each target and `make soak` each limit, and how often `make bench` runs each benchmark.
FUZZ_TIME ?= 1m
SOAK_TIME ?= 10m
BENCH_COUNT ?= 6
BENCH ?= .

# What binaries say of themselves. VERSION is a version such as v0.1.0, or what git says of the last tag before the commit:
# The command version makes the version of it that Go gives the commit. Git is not asked in the sources of an archive, which
# know their commit and may lie in somebody else's repository. IMAGE is the name of the image.
GIT := $(if $(wildcard .git),git,false)
VERSION ?= $(shell $(GIT) describe --tags --match 'v[0-9]*.[0-9]*.[0-9]*' 2>/dev/null)
COMMIT ?= $(shell $(GIT) describe --always --abbrev=40 --match=none --dirty 2>/dev/null)
DATE ?= $(shell TZ=UTC $(GIT) log -1 --format=%cd --date=format-local:%Y-%m-%dT%H:%M:%SZ 2>/dev/null)
IMAGE ?= noria:local

# What `make kube` runs: see e2e/kube/README.md.
SCENARIOS ?= adopt chart state budgets rollouts rough-kill-native

# The first port of `make run`, where the usual ones are taken.
BASE_PORT ?=

# Tools and their versions. staticcheck v0.8.2 is the release also called 2026.1.2; benchstat has no releases.
GOFUMPT_VERSION := v0.12.0
STATICCHECK_VERSION := v0.8.2
BENCHSTAT_VERSION := v0.0.0-20260908200009-22c9c6c9d4da
PROTOC_GEN_GO_VERSION := v1.36.12
PROTOC_GEN_GO_GRPC_VERSION := v1.6.2
GRPCURL_VERSION := v1.9.4
GHZ_VERSION := v0.121.0
GOLANGCI_LINT_VERSION := v2.15.0
APIDIFF_VERSION := v0.0.0-20261121134650-e1094eeca1b5
BUF_VERSION := 1.75.0

.DEFAULT_GOAL := help

##@ Use

.PHONY: build
build: ## Build bin/noria, as releases and the image are built.
	@[[ -e $(BIN)/noria ]] || echo 'The first build fetches modules and takes some minutes.'
	CGO_ENABLED=0 $(GO) build -trimpath -buildvcs=false -o $(BIN)/noria \
		-ldflags '-s -w -X main.stampVersion=$(VERSION) -X main.stampCommit=$(COMMIT) -X main.stampDate=$(DATE)' ./cmd/noria

.PHONY: run
run: build ## Build and run three gateways in one process, in front of a mock LLM, and print requests to try.
	@NORIA_MAKE=run exec $(BIN)/noria fleet --nodes 3 --demo $(if $(BASE_PORT),--base-port '$(BASE_PORT)')

##@ Test

.PHONY: test
test: ## Unit tests, simulations with pinned seeds, and one smoke test. Needs only Go. Run it before each commit.
	+@$(call run-parts,$(TEST_PARTS),false)

.PHONY: gate
gate: ## What CI runs: test, linters, the race detector, process tests, the manual's commands, and compatibility.
	+@$(call run-parts,$(GATE_PARTS),$(STRICT))

.PHONY: test-all
test-all: ## Everything that the gate leaves out. Run it before a release. Each of its parts also runs alone.
	+@$(call run-parts,$(ALL_PARTS),$(STRICT))

TEST_PARTS := test-packages test-smoke
GATE_PARTS := test lint-all check-generated test-slow race test-realtime test-processes e2e
ALL_PARTS := sim fresh test-long race-long fuzz-briefly bench-once interop modules

.PHONY: test-packages
test-packages:
	@export GOGC=$(TEST_GOGC); $(TIERS) -tier unit $(SIMULATED)

.PHONY: test-smoke
test-smoke:
	@$(TIERS) -tier smoke $(REAL_TIME)

.PHONY: test-slow
test-slow: tool-apidiff ## Tests that take seconds of CPU time or need other tools, such as the API comparison with the releases.
	@export GOGC=$(TEST_GOGC); $(TIERS) -tier slow $(SIMULATED)

.PHONY: test-realtime
test-realtime: ## Nodes on the real clock inside the test's process, under the race detector.
	@$(TIERS) -race on -tier realtime -p 2 -- -count=1 -timeout 30m -parallel 2

.PHONY: test-processes
test-processes: tool-grpcurl ## Real processes, the manual's commands, and the rolling upgrade from the last release.
	@$(TIERS) -tier process $(REAL_TIME)

.PHONY: test-long
test-long: ## Searches for planted bugs, large simulations, and upgrades from older releases.
	@$(TIERS) -tier long $(REAL_TIME)

.PHONY: race
race: ## The unit tests under the race detector.
	@export GOGC=$(TEST_GOGC) GORACE=atexit_sleep_ms=0; $(TIERS) -race on -tier unit,slow $(SIMULATED)

.PHONY: race-long
race-long: ## The tests that take too long under the race detector for the gate.
	@export GOGC=$(TEST_GOGC); $(TIERS) -race long -tier unit,slow $(SIMULATED)

.PHONY: fresh
fresh: ## Simulations and property tests with a new SEED.
	@echo 'to repeat this run: make fresh SEED=$(SEED)'
	@$(MAKE) sim FROM=$(SEED) SEEDS=200
	@export GOGC=$(TEST_GOGC) RAPID_SEED=$(SEED); $(TIERS) -tier unit,slow $(SIMULATED) -count=1

.PHONY: modules
modules: deploy-check ## Test the other modules (comparison, examples, manifests), the purego build tag, and the 32-bit build.
	CGO_ENABLED=0 GOOS=linux GOARCH=arm $(GO) build -trimpath -buildvcs=false ./cmd/noria ./transport/...
	$(GO) test -short -tags purego ./bucket ./cluster/gossip ./transport/socket ./transport/peer
	cd e2e/compare && GOWORK=off $(GO) vet ./... && GOWORK=off $(GOTEST) ./...
	cd transport/noria/examples && GOWORK=off $(GO) vet ./... && GOWORK=off $(GOTEST) ./...

.PHONY: deploy-check
deploy-check: ## Manifests, chart, image, Compose file and systemd unit, as far as that goes without a cluster.
	cd cmd/noria/deploy/check && GOWORK=off $(GO) vet ./... && GOWORK=off $(GOTEST) ./...

.PHONY: sim
sim: ## Simulate SEEDS clusters, from seed FROM on, through crashes, network partitions and handoffs.
	GOGC=$(TEST_GOGC) $(GOTEST) -count=1 -timeout 0 ./cluster/core -run TestSim -skip Planted \
		-seeds $(SEEDS) -pair-seeds $$(($(SEEDS) / 5)) -saved-seeds $$(($(SEEDS) / 30)) -leave-seeds $$(($(SEEDS) / 15)) \
		-join-seeds $$(($(SEEDS) / 5)) -promotion-seeds $$(($(SEEDS) / 5)) -from $(FROM)

.PHONY: sim-large
sim-large: ## Deploy 200 and 1,000 nodes in simulated time, and count their messages. It takes half an hour, and 12 GB.
	GOGC=200 $(GOTEST) -count=1 -timeout 1h -v ./cluster/internal/deployment -nodes 200
	GOGC=150 GOMEMLIMIT=12GiB $(GOTEST) -count=1 -timeout 1h -v ./cluster/internal/deployment -nodes 1000 -quarter 250ms -model-gossip

.PHONY: e2e
e2e: ## Real processes under the race detector.
	@export E2E_RACE=1; $(TIERS) -race on -tier process $(REAL_TIME) -parallel 2

.PHONY: interop
interop: tool-grpcurl tool-ghz ## Tests with other software: SDKs, Envoy, nginx, clients of Redis and Gubernator, a browser.
	@$(TIERS) -tier interop $(REAL_TIME)

.PHONY: kube
kube: ## SCENARIOS of the chart and the embedded example on a local Kubernetes control plane. Needs root; not part of test-all.
	GO=$(GO) e2e/kube/run.sh $(SCENARIOS)

.PHONY: fuzz-briefly
fuzz-briefly: ## Every fuzz target with FUZZ_INPUTS inputs.
	@$(call each-fuzz,$(FUZZ_INPUTS)x,$$(getconf _NPROCESSORS_ONLN),1)

.PHONY: fuzz
fuzz: ## Every fuzz target for FUZZ_TIME.
	@$(call each-fuzz,$(FUZZ_TIME),1,$$(getconf _NPROCESSORS_ONLN))

.PHONY: soak
soak: sim tool-grpcurl ## The simulated clusters, and the tests with real processes, with limits watched for SOAK_TIME.
	E2E_GRPCURL="$$PWD/$(TOOLS)/grpcurl" E2E_RACE=1 $(GOTEST) -race -count=1 -timeout 0 -v ./e2e -skip TestGoodput -steady $(SOAK_TIME) -soak
	$(GOTEST) -count=1 -timeout 10m -v ./e2e -run TestGoodput -soak
	$(GOTEST) -count=1 -timeout 30m ./cluster -run TestJoinsLeakNothing -joins 1000

##@ Measure

.PHONY: bench-once
bench-once: ## Every benchmark once: do they still run?
	$(GOTEST) -run '^$$' -bench . -benchtime 1x -p $(P) $$($(GO) list ./... | grep -v '/e2e')

.PHONY: bench
bench: tool-benchstat ## Benchmarks that match BENCH, BENCH_COUNT times, summed up; new.txt becomes old.txt.
	@mkdir -p $(BIN)
	@if [[ -e $(BIN)/bench-new.txt ]]; then mv $(BIN)/bench-new.txt $(BIN)/bench-old.txt; fi
	$(GOTEST) -run '^$$' -bench '$(BENCH)' -count $(BENCH_COUNT) -p 1 $$($(GO) list ./... | grep -v '/e2e') | tee $(BIN)/bench-new.txt
	@cd $(BIN) && ../$(TOOLS)/benchstat $$(ls bench-old.txt 2>/dev/null) bench-new.txt

.PHONY: compare
compare: ## Benchmark Noria against other rate limiters. It takes half an hour.
	cd e2e/compare && GOWORK=off $(GO) run . -readme ../../README.md

.PHONY: compare-users
compare-users: ## Only its first section, which the README shows: 100,000 users, compared with Redis, within 9 minutes.
	cd e2e/compare && GOWORK=off $(GO) run . -readme ../../README.md -only Users -keep -rounds 5 -budget 8m30s

##@ Code

.PHONY: format
format: tool-gofumpt ## Rewrite Go files as gofumpt wants them.
	$(TOOLS)/gofumpt -w .

.PHONY: lint
lint: tool-gofumpt tool-staticcheck ## gofumpt, go vet, staticcheck, and a look at sentences that are hard to read: quick.
	@unformatted=$$($(TOOLS)/gofumpt -l .); if [[ -n $$unformatted ]]; then \
		printf 'not formatted, run "make format":\n%s\n' "$$unformatted" >&2; exit 1; fi
	$(GO) vet ./...
	$(TOOLS)/staticcheck ./...
	$(GO) run ./e2e/plain

.PHONY: lint-all
lint-all: lint tool-golangci-lint ## lint and golangci-lint, which takes minutes to build.
	$(TOOLS)/golangci-lint run ./...

.PHONY: generate
generate: tool-buf tool-protoc-gen-go tool-protoc-gen-go-grpc ## Rewrite *.pb.go from the .proto files.
	cd transport && ../$(TOOLS)/node_modules/.bin/buf generate

.PHONY: check-generated
check-generated: ## Check that *.pb.go matches the .proto files.
ifeq ($(shell command -v npm),)
	@echo 'check-generated: skipped, because npm, which brings buf, is not installed; CI has it'
else
	@$(MAKE) tool-buf tool-protoc-gen-go tool-protoc-gen-go-grpc
	@fresh=$$(mktemp -d); trap 'rm -rf "$$fresh"' EXIT; \
	(cd transport && ../$(TOOLS)/node_modules/.bin/buf lint && ../$(TOOLS)/node_modules/.bin/buf generate -o "$$fresh"); \
	(cd transport && find . -name '*.pb.go' | sort) | diff - <(cd "$$fresh" && find . -name '*.pb.go' | sort) && \
	(cd "$$fresh" && find . -name '*.pb.go') | while read -r file; do diff -u "transport/$$file" "$$fresh/$$file"; done || \
	{ echo 'generated code differs from its .proto files, run "make generate"' >&2; exit 1; }
	@echo 'check-generated: *.pb.go is what the .proto files say'
endif

##@ Ship

.PHONY: release
release: ## Archives for Linux and macOS with version, completions, SBOMs and checksums, into dist.
	GO=$(GO) VERSION=$(VERSION) COMMIT=$(COMMIT) DATE=$(DATE) cmd/noria/deploy/release.sh dist

.PHONY: release-check
release-check: ## Build a release for this machine twice, and install this commit from Git: is it the same, all there, and does it run?
	$(GOTEST) -count=1 -timeout 30m ./e2e/install -run TestRelease -release

.PHONY: deploy-update
deploy-update: ## Regenerate the plain manifests from the Helm chart with its defaults.
	cd cmd/noria/deploy/check && GOWORK=off $(GOTEST) . -run TestPlain -update

.PHONY: docker
docker: ## Build the image IMAGE, which is noria:local by default, with docker.
	docker build -f cmd/noria/deploy/docker/Dockerfile -t $(IMAGE) \
		--build-arg VERSION=$(VERSION) --build-arg COMMIT=$(COMMIT) --build-arg DATE=$(DATE) .

##@ Other

.PHONY: clean
clean: ## Remove what was built. Tools stay; rm -r .tools removes them.
	rm -rf $(BIN) dist e2e/artifacts
	find . -name '*.test' -type f -not -path './.tools/*' -delete

.PHONY: help
help: ## List all of this.
	@awk 'BEGIN { FS = ":.*## " } \
		/^##@ / { printf "\n%s\n", substr($$0, 5) } \
		/^[a-z0-9-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' Makefile

# run-parts makes each of the targets $(1), even if one fails. Then it prints the slowest tests and the skips; $(2) is STRICT.
define run-parts
$(MAKE) forget-results; failed=; \
for part in $(1); do began=$$SECONDS; $(MAKE) $$part || failed="$$failed $$part"; echo "# make $$part took $$((SECONDS - began)) s"; done; \
$(MAKE) report STRICT=$(2) || failed="$$failed report"; echo "# make $@ took $$SECONDS s"; \
[[ -z $$failed ]] || { echo "these parts failed:$$failed" >&2; exit 1; }
endef

.PHONY: forget-results
forget-results:
	@rm -f $(RESULTS)

.PHONY: report
report:
	@$(TIERS) -report -strict=$(STRICT)

# each-fuzz runs every fuzz target of the module for $(1), a time or a number of inputs, $(2) of them at once with $(3) workers each.
# A package is built once for all its targets. What a target says is printed when it ends. Folders are named from here, so that
# no word of a line has a space.
define each-fuzz
built=$$(mktemp -d); trap 'rm -rf "$$built"' EXIT; number=0; kept=$$($(GO) env GOCACHE)/fuzz; export built kept; module=$$($(GO) list -m); \
$(GO) list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... | while read -r package; do \
	dir=.$${package#"$$module"}; targets=$$(cat "$$dir"/*_test.go | sed -nE 's/^func (Fuzz[A-Za-z0-9_]*)\(.*/\1/p'); \
	if [[ -z $$targets ]]; then continue; fi; \
	number=$$((number + 1)); $(GOTEST) -c -fuzz . -o "$$built/$$number.test" "$$package" </dev/null; \
	for target in $$targets; do echo "$$package $$dir $$number $$target"; done; \
done >"$$built/targets"; \
xargs -P $(2) -L 1 bash -c 'cd "$$1" || exit 255; status=0; \
	said=$$("$$built/$$2.test" -test.run "^$$" -test.fuzz "^$$3\$$" -test.fuzztime $(1) -test.fuzzminimizetime 100x -test.parallel $(3) \
		-test.fuzzcachedir "$$kept/$$0" </dev/null 2>&1) || status=1; \
	printf "fuzz %s %s\n%s\n" "$$0" "$$3" "$$said"; exit $$status' <"$$built/targets"
endef

# go-tool makes the target tool-NAME, which installs package $(2) at version $(3) as $(1), unless that is there already
# and was built by this Go: staticcheck and golangci-lint cannot read code for a newer Go than their own.
define go-tool
.PHONY: tool-$(1)
tool-$(1):
	@have=$$$$($$(GO) version -m $$(TOOLS)/$(1) 2>/dev/null || true); \
	if [[ $$$$have != *": $$$$($$(GO) env GOVERSION)"* ]] || ! grep -qE '^[[:space:]]mod[[:space:]][^[:space:]]+[[:space:]]$(3)' <<<"$$$$have"; then \
		echo 'installing $(1) $(3)'; GOBIN="$$$$PWD/$$(TOOLS)" GOFLAGS=-buildvcs=false $$(GO) install $(2)@$(3); fi
endef
$(eval $(call go-tool,gofumpt,mvdan.cc/gofumpt,$(GOFUMPT_VERSION)))
$(eval $(call go-tool,staticcheck,honnef.co/go/tools/cmd/staticcheck,$(STATICCHECK_VERSION)))
$(eval $(call go-tool,benchstat,golang.org/x/perf/cmd/benchstat,$(BENCHSTAT_VERSION)))
$(eval $(call go-tool,protoc-gen-go,google.golang.org/protobuf/cmd/protoc-gen-go,$(PROTOC_GEN_GO_VERSION)))
$(eval $(call go-tool,protoc-gen-go-grpc,google.golang.org/grpc/cmd/protoc-gen-go-grpc,$(PROTOC_GEN_GO_GRPC_VERSION)))
$(eval $(call go-tool,grpcurl,github.com/fullstorydev/grpcurl/cmd/grpcurl,$(GRPCURL_VERSION)))
$(eval $(call go-tool,apidiff,golang.org/x/exp/cmd/apidiff,$(APIDIFF_VERSION)))
$(eval $(call go-tool,ghz,github.com/bojand/ghz/cmd/ghz,$(GHZ_VERSION)))
$(eval $(call go-tool,golangci-lint,github.com/golangci/golangci-lint/v2/cmd/golangci-lint,$(GOLANGCI_LINT_VERSION)))

.PHONY: tool-buf
tool-buf:
	@if [[ $$($(TOOLS)/node_modules/.bin/buf --version 2>/dev/null || true) != $(BUF_VERSION) ]]; then \
		echo 'installing buf $(BUF_VERSION)'; \
		npm install --silent --no-save --no-audit --no-fund --prefix $(TOOLS) @bufbuild/buf@$(BUF_VERSION); fi
