# `make help` lists the targets. They need Go, and install pinned tools into .tools. Code generation also needs npm.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DELETE_ON_ERROR:
MAKEFLAGS += --no-builtin-rules --no-print-directory

GO ?= go

# Both are relative, because the checkout's path may contain spaces.
TOOLS := .tools
BIN := bin

# Only the quick tier and the linter run go vet, which would otherwise analyze all dependencies again for each build variant.
GOTEST = $(GO) test -vet=off
WITH_TOOLS = E2E_GRPCURL="$$PWD/$(TOOLS)/grpcurl" E2E_GHZ="$$PWD/$(TOOLS)/ghz"

# Simulations have heaps of a few MB, and would spend a third of their time in the garbage collector.
SIMULATED = GOGC=400 GORACE=atexit_sleep_ms=0 $(GOTEST) -timeout 30m

# Real-clock clusters never run in parallel with a simulation, because CPU-starved nodes declare each other dead.
REAL_CLOCK = $(GOTEST) -count=1 -timeout 60m -p 1 -parallel 3
.NOTPARALLEL:

# The packages whose quick tests the gate repeats under the race detector. It covers the bucket store through ./cluster, and the
# gateway through the realtime tier. Their own tests are in `make race-all`.
RACE_PACKAGES = ./cluster ./cluster/lease ./cluster/gossip ./cluster/limiter ./cluster/schedule \
	$$($(GO) list ./cluster/internal/... | grep -vE '/internal/(core|known|share|snapshot)') \
	./internal/admit ./transport/client ./internal/gateway/resolver ./transport/noria ./transport/peer/... ./internal/port/shed

# Matches the packages that never need the race detector: they have no concurrency, or only run other programs.
NO_RACE_PACKAGES := /(noria/bucket|internal/policy|cluster/internal/core|cluster/internal/deployment|e2e|e2e/(contract|install|interop|manual))$$

# The tests that `make e2e-race` runs against a noria binary with the race detector.
RACE_SCENARIOS := ^Test(ChaosFaults|CheckAll.*|Client|JoinAndLeaveUnderLoad|Reload|RollingUpgrade|SecureFleet|Steady|TokensThroughChange)$$

# Inputs per fuzz target in `make fuzz-briefly`. It is a count rather than a duration, because Go's fuzzer occasionally
# reports its own deadline as a failure.
FUZZ_INPUTS ?= 1000

# The property test seed, pinned so that results are reproducible. With 0, each run uses a random seed.
export RAPID_SEED ?= 1

# The number of clusters that `make sim` and `make soak` simulate, and the first seed.
SEEDS ?= 600
FROM ?= 1

# The number of scripts that `make scenarios` generates.
SCRIPTS ?= 2000

# The seed of `make fresh`, which prints it.
SEED := $(shell date +%s)

# The duration per target of `make fuzz` and per limit of `make soak`, and the repeat count and filter of `make bench`.
FUZZ_TIME ?= 1m
SOAK_TIME ?= 10m
BENCH_COUNT ?= 6
BENCH ?= .

# Build metadata. VERSION is a tag such as v0.1.0, or the output of `git describe`, which `noria version` converts to Go's
# pseudo-version. Git is not run in a source archive, which records its own commit and may be unpacked inside another
# repository. IMAGE is the container image name.
GIT := $(if $(wildcard .git),git,false)
VERSION ?= $(shell $(GIT) describe --tags --match 'v[0-9]*.[0-9]*.[0-9]*' 2>/dev/null)
COMMIT ?= $(shell $(GIT) describe --always --abbrev=40 --match=none --dirty 2>/dev/null)
DATE ?= $(shell TZ=UTC $(GIT) log -1 --format=%cd --date=format-local:%Y-%m-%dT%H:%M:%SZ 2>/dev/null)
IMAGE ?= noria:local
DOCKER_FLAGS = -f cmd/noria/deploy/docker/Dockerfile --build-arg VERSION=$(VERSION) --build-arg COMMIT=$(COMMIT) --build-arg DATE=$(DATE)

# Where `make publish` pushes the image and the chart. It must match image.repository in the chart's values.
REGISTRY := ghcr.io/noriahq
SEMVER = $(VERSION:v%=%)

# The scenarios that `make kube` runs: see e2e/kube/README.md.
SCENARIOS ?= adopt chart state budgets pages rollouts crashloop hostloss rough-kill-native

# The first port that `make run` listens on. Set it if the default ports are in use.
BASE_PORT ?=

# Tool versions.
GOFUMPT_VERSION := v0.12.0
BENCHSTAT_VERSION := v0.0.0-20260929162123-406019bb8b68
PROTOC_GEN_GO_VERSION := v1.36.12
PROTOC_GEN_GO_GRPC_VERSION := v1.6.2
GRPCURL_VERSION := v1.9.4
GHZ_VERSION := v0.121.0
GOLANGCI_LINT_VERSION := v2.16.0
NFPM_VERSION := v2.48.0
ACTIONLINT_VERSION := v1.7.12
GOVULNCHECK_VERSION := v1.11.0
BUF_VERSION := 1.76.0

.DEFAULT_GOAL := help

##@ Build and run

.PHONY: build
build: ## Build bin/noria with the same flags as releases and the image.
	@[[ -e $(BIN)/noria ]] || echo 'The first build downloads modules and takes a few minutes.'
	CGO_ENABLED=0 $(GO) build -trimpath -buildvcs=false -o $(BIN)/noria \
		-ldflags '-s -w -X main.stampVersion=$(VERSION) -X main.stampCommit=$(COMMIT) -X main.stampDate=$(DATE)' ./cmd/noria

.PHONY: run
run: build ## Build and run three gateways in one process, in front of a mock LLM, and print requests to try.
	@NORIA_MAKE=run exec $(BIN)/noria fleet --nodes 3 --demo $(if $(BASE_PORT),--base-port '$(BASE_PORT)')

##@ Test

.PHONY: test
test: ## The quick tier, which needs only Go. Run it before each commit.
	$(GO) test ./...

# A test that lacks a tool or a privilege fails these two targets, instead of being skipped.
gate test-all: export TEST_STRICT ?= true

.PHONY: gate
gate: ## What CI runs: lint, and the parts of the gate.
	+@$(call run-parts,test-cpus lint test-slow race test-realtime test-process)

# The parts that depend on a new seed or on other projects' software come first, because they are the likeliest to fail.
.PHONY: test-all
test-all: ## Everything that the gate leaves out. Run it before a release.
	+@$(call run-parts,lint-workflows check-generated fresh interop modules e2e test-long race-all e2e-race sim scenarios fuzz-briefly bench-once)

##@ Parts of the gate

# Go's test cache takes -exec into account, but not the variable GOMAXPROCS, which would also start eight builds at a time.
.PHONY: test-cpus
test-cpus: ## The quick tier with GOMAXPROCS=8, regardless of the CPU count.
	$(GO) test -exec 'env GOMAXPROCS=8' ./...

.PHONY: test-slow
test-slow: ## The slow tier: simulations and planted bugs.
	@$(call run-tier,slow,./*/,$(SIMULATED))

.PHONY: race
race: ## The quick tests of concurrent packages, under the race detector.
	$(SIMULATED) -race $(RACE_PACKAGES)

.PHONY: test-realtime
test-realtime: ## The realtime tier: in-process nodes on the real clock, under the race detector.
	@$(call run-tier,realtime,./*/,$(REAL_CLOCK) -race -p 2 -parallel 2)

.PHONY: test-process
test-process: ## The process tier: the README's commands, the rolling upgrade, and the main failure scenarios.
	@$(call run-tier,process,./*/,$(REAL_CLOCK))

##@ Parts of test-all

.PHONY: test-long
test-long: ## The long tier outside e2e: searches for planted bugs, and large simulations.
	@$(call run-tier,long,./bucket ./ring ./cluster ./internal ./transport ./cmd,$(REAL_CLOCK))

.PHONY: e2e
e2e: tool-grpcurl ## The long tier in e2e: the other process scenarios, chaos runs, the last release, and the manual's commands.
	@$(call run-tier,long,--exclude-dir=interop ./e2e,$(REAL_CLOCK))

.PHONY: interop
interop: tool-grpcurl tool-ghz ## The long tier in e2e/interop: SDKs, proxies, Redis and Gubernator clients, a browser.
	@$(call run-tier,long,./e2e/interop,$(REAL_CLOCK))

.PHONY: e2e-race
e2e-race: ## Process scenarios against a binary with the race detector.
	TEST_TIER=all E2E_RACE=1 $(REAL_CLOCK) -race -parallel 2 -run '$(RACE_SCENARIOS)' ./e2e

.PHONY: race-all
race-all: ## The quick and slow tiers under the race detector.
	TEST_TIER=slow $(SIMULATED) -race $$($(GO) list ./... | grep -vE '$(NO_RACE_PACKAGES)')

.PHONY: fresh
fresh: ## Simulations and property tests with a new SEED.
	@echo 'to repeat this run: make fresh SEED=$(SEED)'
	@$(MAKE) sim FROM=$(SEED) SEEDS=200
	@$(MAKE) scenarios FROM=$(SEED) SCRIPTS=100
	TEST_TIER=slow RAPID_SEED=$(SEED) $(WITH_TOOLS) $(SIMULATED) -count=1 ./...
	TEST_TIER=realtime $(REAL_CLOCK) ./internal/gateway -run '^TestMatrix$$' -matrix-seed $(SEED)

.PHONY: modules
modules: deploy-check tool-gofumpt ## The other modules (comparison, examples, manifests), the purego build tag, and other platforms.
	$(TOOLS)/gofumpt -d .
	CGO_ENABLED=0 GOOS=linux GOARCH=arm $(GO) build -trimpath -buildvcs=false ./cmd/noria ./internal/... ./transport/...
	GOOS=darwin $(GO) vet ./...
	GOOS=windows $(GO) vet ./...
	TEST_TIER=slow,realtime $(GOTEST) -p 1 -tags purego ./bucket/store ./cluster/gossip ./internal/port/socket ./transport/peer
	cd e2e/compare && GOWORK=off $(GO) vet ./... && GOWORK=off $(GOTEST) -count=1 ./...
	cd transport/noria/examples && GOWORK=off $(GO) vet ./... && GOWORK=off $(GOTEST) -count=1 ./...

.PHONY: deploy-check
deploy-check: ## Validate the manifests, chart, image, Compose file and systemd unit without a cluster.
	cd cmd/noria/deploy/check && GOWORK=off $(GO) vet ./... && GOWORK=off $(GOTEST) -count=1 ./...

.PHONY: sim
sim: ## Simulate SEEDS clusters, starting at seed FROM, with crashes, network partitions and handoffs.
	TEST_TIER=all $(SIMULATED) -count=1 -timeout 0 ./cluster/internal/core -run TestSim -skip Planted \
		-seeds $(SEEDS) -pair-seeds $$(($(SEEDS) / 5)) -saved-seeds $$(($(SEEDS) / 30)) -leave-seeds $$(($(SEEDS) / 15)) \
		-join-seeds $$(($(SEEDS) / 5)) -promotion-seeds $$(($(SEEDS) / 5)) -overlap-seeds $$(($(SEEDS) / 5)) \
		-slow-seeds $(SEEDS) -wave-seeds $(SEEDS) -from $(FROM)

# A script uses one CPU, so each CPU gets a range of the seeds.
.PHONY: scenarios
scenarios: ## Run whole nodes through SCRIPTS generated scripts, starting at seed FROM.
	@cpus=$$(getconf _NPROCESSORS_ONLN); \
	for ((i = 0; i < cpus; i++)); do \
		echo -from $$(($(FROM) + $(SCRIPTS) * i / cpus)) -seeds $$(($(SCRIPTS) * (i + 1) / cpus - $(SCRIPTS) * i / cpus)); \
	done | TEST_TIER=slow xargs -t -L 1 -P $$cpus env $(SIMULATED) -count=1 -timeout 0 ./e2e/internal/scenario \
		-run '^TestGeneratedScripts$$'

.PHONY: fuzz-briefly
fuzz-briefly: ## Every fuzz target with FUZZ_INPUTS inputs.
	@$(MAKE) fuzz FUZZ_TIME=$(FUZZ_INPUTS)x

.PHONY: bench-once
bench-once: ## Every benchmark once, to check that it still runs.
	$(GOTEST) -run '^$$' -bench . -benchtime 1x $$($(GO) list ./... | grep -v '/e2e')

##@ Other tests

.PHONY: fuzz
fuzz: ## Every fuzz target for FUZZ_TIME.
	@grep -ro --include='*_test.go' --exclude-dir=compare '^func Fuzz[A-Za-z0-9_]*' ./*/ | while IFS=': ' read -r file _ name; do \
		TEST_TIER=all $(GOTEST) -run '^$$' -fuzz "^$$name\$$" -fuzztime $(FUZZ_TIME) -fuzzminimizetime 100x "$${file%/*}" </dev/null; done

.PHONY: sim-large
sim-large: ## Deploy 200 and 1,000 nodes in simulated time, and count their messages. Needs 30 minutes and 12 GB of memory.
	TEST_TIER=all GOGC=200 $(GOTEST) -count=1 -timeout 1h -v ./cluster/internal/deployment -nodes 200
	TEST_TIER=all GOGC=150 GOMEMLIMIT=12GiB $(GOTEST) -count=1 -timeout 1h -v ./cluster/internal/deployment \
		-nodes 1000 -quarter 250ms -model-gossip

.PHONY: kube
kube: ## SCENARIOS of the chart and the embedded example on a local Kubernetes control plane. Needs root.
	GO=$(GO) e2e/kube/run.sh $(SCENARIOS)

.PHONY: soak
soak: sim tool-grpcurl ## Simulations and process tests, with each limit under load for SOAK_TIME.
	TEST_TIER=all E2E_RACE=1 $(WITH_TOOLS) $(GOTEST) -race -count=1 -timeout 0 -v ./e2e -skip TestGoodput -steady $(SOAK_TIME) -soak
	$(GOTEST) -count=1 -timeout 10m -v ./e2e -run TestGoodput -soak
	TEST_TIER=all $(GOTEST) -count=1 -timeout 30m ./cluster -run TestJoinsLeakNothing -joins 1000

##@ Benchmarks

.PHONY: bench
bench: tool-benchstat ## Run the benchmarks that match BENCH, BENCH_COUNT times each, and compare with the previous run.
	@mkdir -p $(BIN)
	@if [[ -e $(BIN)/bench-new.txt ]]; then mv $(BIN)/bench-new.txt $(BIN)/bench-old.txt; fi
	$(GOTEST) -run '^$$' -bench '$(BENCH)' -count $(BENCH_COUNT) -p 1 $$($(GO) list ./... | grep -v '/e2e') | tee $(BIN)/bench-new.txt
	@cd $(BIN) && ../$(TOOLS)/benchstat $$(ls bench-old.txt 2>/dev/null) bench-new.txt

.PHONY: compare-users
compare-users: ## CPU per pod and latency, compared with Redis and Gubernator. Takes 4 minutes. Updates the README and the manual.
	cd e2e/compare && GOWORK=off $(GO) run . users -write ../..

.PHONY: compare-gateway
compare-gateway: ## The API gateway's cost, compared with Traefik, Caddy, HAProxy and nginx. Takes 2 minutes. Updates the manual.
	cd e2e/compare && GOWORK=off $(GO) run . gateway -write ../.. $(if $(OTHER),-other '$(abspath $(OTHER))')

.PHONY: compare-llm
compare-llm: ## The gateway's cost per LLM call. With LITELLM=VENV, compares it with LiteLLM and updates the manual. Takes 3 minutes.
	cd e2e/compare && GOWORK=off $(GO) run . llm $(if $(LITELLM),-litellm '$(abspath $(LITELLM))' -write ../..) \
		$(if $(OTHER),-other '$(abspath $(OTHER))')

##@ Code

.PHONY: format
format: tool-gofumpt ## Format Go files with gofumpt.
	$(TOOLS)/gofumpt -w .

.PHONY: lint
lint: tool-golangci-lint ## Run golangci-lint, which includes gofumpt, go vet and staticcheck.
	$(TOOLS)/golangci-lint run ./...

.PHONY: lint-workflows
lint-workflows: tool-actionlint ## Check the GitHub workflows with actionlint.
	$(TOOLS)/actionlint .github/workflows/*.yml

.PHONY: vulncheck
vulncheck: tool-govulncheck ## Report known vulnerabilities in reachable code. Downloads the Go vulnerability database.
	$(TOOLS)/govulncheck ./...

.PHONY: generate
generate: tool-buf tool-protoc-gen-go tool-protoc-gen-go-grpc ## Regenerate *.pb.go from the .proto files.
	cd transport && ../$(TOOLS)/node_modules/.bin/buf generate

.PHONY: check-generated
check-generated: tool-buf tool-protoc-gen-go tool-protoc-gen-go-grpc ## Check that *.pb.go matches the .proto files.
	@fresh=$$(mktemp -d); trap 'rm -rf "$$fresh"' EXIT; \
	(cd transport && ../$(TOOLS)/node_modules/.bin/buf lint && ../$(TOOLS)/node_modules/.bin/buf generate -o "$$fresh"); \
	(cd transport && find . -name '*.pb.go' | sort) | diff - <(cd "$$fresh" && find . -name '*.pb.go' | sort) && \
	(cd "$$fresh" && find . -name '*.pb.go') | while read -r file; do diff -u "transport/$$file" "$$fresh/$$file" || exit 1; done || \
	{ echo 'generated code differs from its .proto files: run "make generate"' >&2; exit 1; }

##@ Release

.PHONY: release
release: tool-nfpm ## Build Linux and macOS archives, deb and rpm packages, SBOMs and checksums into dist.
	GO=$(GO) NFPM="$$PWD/$(TOOLS)/nfpm" VERSION=$(VERSION) COMMIT=$(COMMIT) DATE=$(DATE) cmd/noria/deploy/release.sh dist

.PHONY: release-check
release-check: tool-nfpm ## Check that a release is reproducible, and that its archive, its deb and `go install` serve checks.
	TEST_TIER=long $(GOTEST) -v -count=1 -timeout 30m ./e2e/install -run TestRelease -release

.PHONY: deploy-update
deploy-update: ## Regenerate the plain manifests from the Helm chart with its defaults.
	cd cmd/noria/deploy/check && GOWORK=off $(GOTEST) . -run TestPlain -update

.PHONY: docker
docker: ## Build the container image IMAGE (default noria:local). Needs docker.
	docker build $(DOCKER_FLAGS) -t $(IMAGE) .

.PHONY: chart
chart: ## Package the Helm chart into dist/chart, with VERSION as its version and image tag. Needs helm.
	@[[ -n '$(VERSION)' ]] || { echo 'no version tag found; pass a version: make chart VERSION=v1.0.0' >&2; exit 1; }
	helm package cmd/noria/deploy/helm/noria --version $(SEMVER) --app-version $(SEMVER) --destination dist/chart

# The GitHub release comes last, so that it never announces a missing image.
.PHONY: publish
publish: check-tag release chart ## Push the image and chart of tag VERSION, and create its GitHub release. Needs docker, helm and gh.
	docker buildx build $(DOCKER_FLAGS) --platform linux/amd64,linux/arm64 -t $(REGISTRY)/noria:$(SEMVER) --push .
	helm push dist/chart/noria-$(SEMVER).tgz oci://$(REGISTRY)/charts
	gh release create $(VERSION) --verify-tag --title 'Noria $(VERSION)' --notes-file dist/NOTES.md \
		$(if $(findstring -,$(VERSION)),--prerelease) dist/noria* dist/SHA256SUMS

.PHONY: check-tag
check-tag:
	@tagged=$$($(GIT) rev-parse --quiet --verify 'refs/tags/$(VERSION)^{commit}') && [[ $$tagged == '$(COMMIT)' ]] || \
		{ echo 'commit $(COMMIT) does not have the tag "$(VERSION)": publish from a clean checkout of a tag' >&2; exit 1; }

##@ Other

.PHONY: clean
clean: ## Remove build artifacts. To remove the installed tools too, delete .tools.
	rm -rf $(BIN) dist e2e/artifacts
	find . -name '*.test' -type f -not -path './.tools/*' -delete

.PHONY: help
help: ## List the targets.
	@awk 'BEGIN { FS = ":.*## " } \
		/^##@ / { printf "\n%s\n", substr($$0, 5) } \
		/^[a-z0-9-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' Makefile

# run-parts runs each of the targets $(1), even if one fails, and prints how long each took.
define run-parts
failed=; \
for part in $(1); do began=$$SECONDS; $(MAKE) $$part || failed="$$failed $$part"; echo "# make $$part took $$((SECONDS - began)) s"; done; \
echo "# make $@ took $$SECONDS s"; \
[[ -z $$failed ]] || { echo "these parts failed:$$failed" >&2; exit 1; }
endef

# run-tier runs the tests of tier $(1) in the directories $(2) with the command $(3). It passes their names and packages to go test,
# which would otherwise repeat the quick tier.
define run-tier
files=$$(grep -rli --include='*_test.go' '^.testtier\.$(1)(' $(2)); \
names=$$(awk -F '[ (]' '/^func / { name = $$2 } tolower($$1) == "\ttesttier.$(1)" { print name }' $$files); \
if grep -vE '^(Test|Fuzz)' <<<"$$names"; then echo 'only a test can name a tier, not a helper' >&2; exit 1; fi; \
TEST_TIER=$(1) $(WITH_TOOLS) $(3) -run "^($${names//$$'\n'/|})\$$" $$(dirname $$files | sort -u)
endef

# go-tool defines the target tool-NAME, which installs package $(2) at version $(3) as $(1), unless that version is installed
# and was built by the current toolchain: golangci-lint cannot analyze code for a newer Go than it was built with.
define go-tool
.PHONY: tool-$(1)
tool-$(1):
	@have=$$$$($$(GO) version -m $$(TOOLS)/$(1) 2>/dev/null || true); \
	if [[ $$$$have != *": $$$$($$(GO) env GOVERSION)"* ]] || ! grep -qE '^[[:space:]]mod[[:space:]][^[:space:]]+[[:space:]]$(3)' <<<"$$$$have"; then \
		echo 'installing $(1) $(3)'; GOBIN="$$$$PWD/$$(TOOLS)" GOFLAGS=-buildvcs=false $$(GO) install $(2)@$(3); fi
endef
$(eval $(call go-tool,gofumpt,mvdan.cc/gofumpt,$(GOFUMPT_VERSION)))
$(eval $(call go-tool,benchstat,golang.org/x/perf/cmd/benchstat,$(BENCHSTAT_VERSION)))
$(eval $(call go-tool,protoc-gen-go,google.golang.org/protobuf/cmd/protoc-gen-go,$(PROTOC_GEN_GO_VERSION)))
$(eval $(call go-tool,protoc-gen-go-grpc,google.golang.org/grpc/cmd/protoc-gen-go-grpc,$(PROTOC_GEN_GO_GRPC_VERSION)))
$(eval $(call go-tool,grpcurl,github.com/fullstorydev/grpcurl/cmd/grpcurl,$(GRPCURL_VERSION)))
$(eval $(call go-tool,ghz,github.com/bojand/ghz/cmd/ghz,$(GHZ_VERSION)))
$(eval $(call go-tool,golangci-lint,github.com/golangci/golangci-lint/v2/cmd/golangci-lint,$(GOLANGCI_LINT_VERSION)))
$(eval $(call go-tool,nfpm,github.com/goreleaser/nfpm/v2/cmd/nfpm,$(NFPM_VERSION)))
$(eval $(call go-tool,actionlint,github.com/rhysd/actionlint/cmd/actionlint,$(ACTIONLINT_VERSION)))
$(eval $(call go-tool,govulncheck,golang.org/x/vuln/cmd/govulncheck,$(GOVULNCHECK_VERSION)))

.PHONY: tool-buf
tool-buf:
	@if [[ $$($(TOOLS)/node_modules/.bin/buf --version 2>/dev/null || true) != $(BUF_VERSION) ]]; then \
		echo 'installing buf $(BUF_VERSION)'; \
		npm install --silent --no-save --no-audit --no-fund --prefix $(TOOLS) @bufbuild/buf@$(BUF_VERSION); fi
