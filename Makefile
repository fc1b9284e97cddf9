# Run `make help` for the list of targets. Tools are installed in .bin.

$(if $(word 2,$(CURDIR)),$(error make cannot handle the space in "$(CURDIR)": move the source to a path without one))

GO      ?= go
BIN     := $(CURDIR)/.bin
TOOLS   := $(CURDIR)/.ci/tools
PYTHON_SDK := system/sdk/python/src/forebay
LAB     := $(BIN)/forebay-lab
# New results do not make the tree dirty, so that experiments can run one after another on one commit.
DIRTY   := $(shell git diff --name-only HEAD -- . ':!results' 2>/dev/null)
VERSION := $(shell git describe --always 2>/dev/null || echo unknown)$(if $(DIRTY),-dirty)
LDFLAGS := -w -X github.com/forebay/forebay/system/version.Version=$(VERSION)
INSTALL := .ci/install

# These tools have too many dependencies to share .ci/tools/go.mod, so their versions are pinned here.
GOLANGCI  := $(BIN)/golangci-lint-v2.16.0
BUF       := $(BIN)/buf-1.66.0
CSI_SANITY := $(BIN)/csi-sanity-v5.7.0
PROTOGEN  := $(BUF) $(addprefix $(BIN)/,strictproto protoc-gen-go protoc-gen-go-grpc protoc-gen-go-vtproto)

# Everything is built as a release is: see docs/design/testing.md. make lint runs go vet, so go test need not.
# Only debuggers need DWARF, which slows the compiler and the linker. CI uses no cached results of tests.
export CGO_ENABLED := 0
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath -gcflags=all=-dwarf=false -vet=off $(if $(CI),-count=1)
# The linter's cached results hold absolute paths. In a second checkout they would bypass its exclusions.
export GOLANGCI_LINT_CACHE := $(BIN)/golangci-cache

# The compiler, the linker and the tests spend much of their time on garbage collection, unless they may use more memory.
FAST_GC := GOGC=400 GOMEMLIMIT=1GiB

# GOTEST runs go test, and records the time of each test for make test-times. Tests wait for disks and
# processes, so WAITING runs more of them at once than a small machine has cores.
GOTEST  = $(BIN)/gotestsum --format pkgname --format-hide-empty-pkg --jsonfile $(BIN)/$@.json -- -timeout 30m
WAITING := -p 3 -parallel 4

# $(call tagged,TAG,DIRS) selects the tests in the files with a build tag.
tagged = -run "$$(.ci/tagged $1 tests $2)" $$(.ci/tagged $1 packages $2)

.DEFAULT_GOAL := build
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.* \#\# .*/\1/p' $(MAKEFILE_LIST))

##@ Basics

help: ## List the targets.
	@awk -F ':.* ## ' '/^##@/ { printf "\n%s\n", substr($$0, 5) } /^[a-z0-9-]+:.* ## / { printf "  %-18s%s\n", $$1, $$2 }' \
	  $(MAKEFILE_LIST)

build: ## Build forebay and forebay-lab in .bin.
	@$(FAST_GC) GO='$(GO)' .ci/build -ldflags '$(LDFLAGS)' -o $(BIN)/ ./cmd/forebay ./cmd/forebay-lab

install: ## Install forebay and forebay-lab with go install.
	$(GO) install -ldflags '$(LDFLAGS)' ./cmd/forebay ./cmd/forebay-lab

image: ## Build the container image in .bin/forebay-image.tar, without a daemon. Needs apt-get. See VERSION and GOARCH.
	$(INSTALL)/debian debian-archive-keyring umoci skopeo
	deploy/docker/build-image $(VERSION) $(BIN)/forebay-image.tar

demo: build ## Train from a slow store with and without Forebay, and then kill the leading master.
	$(LAB) demo --out $(BIN)/demo

test: $(BIN)/gotestsum ## Run the tests in virtual time, and a smoke test of the binary. Skips unchanged packages.
	$(FAST_GC) $(GOTEST) $(WAITING) -timeout 5m -skip '^Example' ./...

clean: ## Remove the binaries and installed tools.
	rm -rf $(BIN)

##@ Development

compile: build $(BIN)/gotestsum ## Compile the commands and the tests, without running them.
	$(FAST_GC) $(GO) list -export -deps -test ./... >/dev/null

compile-race: ## Compile the packages that test-race needs.
	$(FAST_GC) CGO_ENABLED=1 $(GO) list -race -tags pebblegozstd -export -deps ./cmd/forebay >/dev/null

OF ?= test
test-times: $(BIN)/gotestsum ## List the slow tests of the last make test, or of another target with OF=test-e2e.
	$(if $(wildcard $(BIN)/$(OF).json),,$(error there are no times yet: run make $(OF) first))
	@$(BIN)/gotestsum tool slowest --jsonfile $(BIN)/$(OF).json --threshold 2s

lint: proto-check proto-breaking $(GOLANGCI) $(BIN)/realtime ## Run golangci-lint, ruff and mypy, and check the tests and generated code. Needs Python.
	.ci/lint-python $(BIN)/python-lint
	$(BIN)/realtime
	$(GOLANGCI) run ./...
	cd $(TOOLS) && $(GOLANGCI) run ./... && $(GO) test ./...

fmt: $(GOLANGCI) ## Format the Go code.
	$(GOLANGCI) fmt ./...

docs: ## Regenerate docs/reference.
	$(GO) test -count=1 ./docs -update

costs: ## Rewrite the cells of docs/reference/costs.md that have changed. Needs root and /dev/fuse.
	CI=true $(GO) test -count=1 -timeout 30m -v -tags e2e ./bench/costs -update

GENERATE_PROTO = PATH="$(BIN):$$PATH" .ci/generate-proto $(BUF)

proto: $(PROTOGEN) ## Regenerate the Go code of the protocol, and its description for Python.
	$(GENERATE_PROTO) system/proto
	mv system/proto/forebay.binpb $(PYTHON_SDK)

proto-check: $(PROTOGEN) ## Check that the generated protocol code is up to date.
	@d=$$(mktemp -d) && trap 'rm -rf $$d' EXIT && $(GENERATE_PROTO) $$d && \
	for f in $$d/*.pb.go $$d/*.binpb; do \
	  cmp -s $$f system/proto/$$(basename $$f) || cmp -s $$f $(PYTHON_SDK)/$$(basename $$f) || \
	  { echo "$$(basename $$f) is out of date: run make proto"; exit 1; }; \
	done

RELEASED := $(wildcard system/compat/testdata/*/protocol.binpb)
proto-breaking: $(if $(RELEASED),$(BUF)) ## Check that the protocol is compatible with that of every release.
	for saved in $(RELEASED); do $(BUF) breaking system/proto --against $$saved || exit; done

freeze: proto-check ## Save the protocol, the Go API and a cluster's state for a new release, as in RELEASE=0.2.0. Needs root.
	$(if $(RELEASE),,$(error name the release, as in make freeze RELEASE=0.2.0))
	mkdir system/compat/testdata/$(RELEASE)
	cp $(PYTHON_SDK)/forebay.binpb system/compat/testdata/$(RELEASE)/protocol.binpb
	CI=true $(GO) test -count=1 -tags e2e ./system/compat -freeze $(RELEASE)

##@ Tests that need only Go

test-e2e: $(BIN)/gotestsum ## Run the tests with real processes, and the slowest others. Some need root, /dev/fuse and fuse3.
	$(GOTEST) $(WAITING) -count=1 -tags e2e $(call tagged,e2e)

CRASHES ?= 200
test-crash: build ## Kill random masters and workers under load, CRASHES times.
	$(LAB) crash --forebay $(BIN)/forebay --kills $(CRASHES)

sim: build ## Simulate 400 small clusters with faults, or SEEDS, and one of 3,000 workers. Failures go to sim-failures.
	$(LAB) sim sweep $(if $(SEEDS),--seeds $(SEEDS)) --faults all --allow-unreached
	$(LAB) sim run --scenario training-epoch --workers 3000 --clients 30000 --duration 15s --rate 0.1 --seed 7

test-namespace: build ## Import a million generated files into a real master, and verify them.
	d=$$(mktemp -d) && trap 'rm -rf $$d' EXIT && $(LAB) namespace build --files 1e6 --dir $$d

LINCHECK ?= --seed 1
lincheck: build ## Check three real masters for linearizability under faults. Reports go to check-results.
	$(LAB) check run --duration 65s --min-operations 20000 --witness=false $(LINCHECK)

CONTENTS ?= 1m
MIN_READS ?= 100000
lincheck-contents: ## Check file contents on three stores, and reads through FUSE mounts, for CONTENTS each. Needs /dev/fuse and micromamba.
	$(WITH_MINIO) $(SUITE) -run '^TestContents$$/$(STORE)' ./cmd/forebay-lab/lab \
	  -args -out $(CURDIR)/check-results -check '--duration $(CONTENTS) $(LINCHECK)' \
	  -reads '--duration $(CONTENTS) --min-reads $(MIN_READS) $(READS)'

lincheck-contents-short: ## Run lincheck-contents for 12 s on each store.
	$(MAKE) lincheck-contents CONTENTS=12s MIN_READS=5000

test-posix: ## Compare a FUSE mount with the local disk, and list the skipped cases. Needs root and /dev/fuse.
	@mkdir -p $(BIN)
	@$(GO) test -tags e2e -count=1 -v -run '^TestPosix' ./fuse >$(BIN)/posix.txt 2>&1; code=$$?; \
	  grep -E '^ +[a-z]+_test\.go|^ *--- (SKIP|FAIL)|^(ok|FAIL|panic)' $(BIN)/posix.txt; \
	  echo "$$(grep -c -- '--- PASS' $(BIN)/posix.txt) cases passed; see $(BIN)/posix.txt"; exit $$code

test-tutorial: ## Follow docs/guide/own-policy.md in a new module.
	$(GO) test -count=1 -timeout 15m -v -tags integration ./docs -run TestFollowOwnPolicyTutorial

##@ Tests that need other programs

# The detector slows code tenfold, so this omits the long tests of the servers and of FUSE. The gateways'
# tests start servers that have the detector too. Every process writes its reports to RACES, which must stay empty.
LONG_FUSE := ^(TestPosixRandom.*|TestLargeRandomOperations|TestResumed)$$
RACES := $(BIN)/races
RACE   = CGO_ENABLED=1 GORACE='log_path=$(RACES)/race atexit_sleep_ms=0' \
  $(GOTEST) -count=1 -race $(TESTFLAGS)
test-race: $(BIN)/gotestsum ## Run the servers, the client, the journal, the gateways and kernel mounts under the race detector. Needs a C compiler.
	rm -rf $(RACES) && mkdir $(RACES)
	code=0; \
	  $(RACE) -tags pebblegozstd,e2e -short $(addprefix ./system/,master/... worker/... client/... job/... host/... rpc ufs ufs/drivers) || code=1; \
	  $(RACE) -tags pebblegozstd,e2e -skip '$(LONG_FUSE)' ./fuse/... ./system/journal/... ./system/gateway/... || code=1; \
	  ! grep -rh '' $(RACES) && exit $$code

CONCURRENT := fuse $(addprefix system/,gateway client job worker/blockstore worker/internal master/internal)
test-race-short: $(BIN)/gotestsum ## Like test-race, for the master, the worker and the journal, and elsewhere for the tests that start goroutines.
	rm -rf $(RACES) && mkdir $(RACES)
	code=0; \
	  $(RACE) -tags pebblegozstd,e2e -short $(addprefix ./system/,journal/raftjournal master worker rpc host/...) || code=1; \
	  $(RACE) -tags pebblegozstd,e2e -run "$$(.ci/concurrent $(CONCURRENT))" -skip '$(LONG_FUSE)' $(CONCURRENT:%=./%/...) || code=1; \
	  ! grep -rh '' $(RACES) && exit $$code

INTEGRATION := $(addprefix test-,python s3 programs minio snapshots checkpoint ufs huggingface webhdfs rest web java spark trino \
  security metrics csi chart packages vm pjdfstest peers broadcast savings)

test-integration: ## Run all suites below. Each installs what it can, and fails if something is missing.
	$(MAKE) --keep-going $(INTEGRATION)

SUITE = CI=true $(GO) test -count=1 -timeout 30m -v -tags e2e,integration $(TESTFLAGS)

WITH_SDK = $(INSTALL)/sdk $(BIN)/sdk $(@:test-%=%) && FOREBAY_SDKS=$(BIN)/sdk $(SUITE) ./system/sdk -run

test-python: ## Test the Python client with fsspec's suite, pandas, DuckDB, PyTorch and others. Needs Python.
	$(WITH_SDK) TestPython

test-java: ## Test the Java client, and run Hadoop's file system contract tests. Needs Java and Maven.
	$(WITH_SDK) TestJava

test-spark: ## Run queries with PySpark on forebay:// and s3a://. Needs Java, Maven and Python.
	$(WITH_SDK) TestSpark

WITH_CLIENTS = $(INSTALL)/clients $(BIN)/clients $(@:test-%=%) && FOREBAY_CLIENTS=$(BIN)/clients $(SUITE) ./system/gateway -run

test-s3: ## Test the S3 gateway with seven clients and versitygw's suite. Needs Python and micromamba.
	$(WITH_CLIENTS) 'TestS3Tools|TestS3Suite|TestS3SyncAfterBucket|TestS3Tables'

test-webhdfs: ## Test WebHDFS with Hadoop and fsspec. Needs Python, Java and Maven.
	$(WITH_CLIENTS) TestHadoop

test-rest: ## Check the REST API against its description with schemathesis. Needs Python.
	$(WITH_CLIENTS) TestSchemathesis

test-web: ## Click through the web console in Chromium. Needs Node.js. UPDATE=1 rewrites the screenshots in docs/images.
	$(if $(UPDATE),export FOREBAY_SCREENSHOTS=$(CURDIR)/docs/images;) $(WITH_CLIENTS) TestConsole

test-trino: ## Run Trino on the S3 gateway. Needs Python and micromamba, and downloads 1 GB.
	$(WITH_CLIENTS) TestTrino

test-programs: ## Run git, SQLite, LMDB, fio and others on FUSE mounts. Needs root.
	$(INSTALL)/debian fio sqlite3 python3-lmdb
	$(SUITE) $(call tagged,integration,./fuse/*_test.go)

test-pjdfstest: build ## Run pjdfstest on a FUSE mount. Needs cargo and root. Select with PJDFSTEST="rename link".
	.ci/pjdfstest $(PJDFSTEST)

MINIO_ENV = FOREBAY_MINIO=$(or $(FOREBAY_MINIO),$(BIN)/stores/minio/bin/minio)
WITH_MINIO = $(if $(FOREBAY_MINIO),,$(INSTALL)/conda $(BIN)/stores/minio minio-server &&) $(MINIO_ENV)

test-minio: ## Test the S3 driver against MinIO. Needs micromamba, or a server binary in FOREBAY_MINIO.
	$(WITH_MINIO) $(SUITE) -run MinIO ./system/ufs/s3 ./system/gateway ./cmd/forebay/cli

test-snapshots: ## Read dataset snapshots of a changed MinIO bucket through every interface. Needs /dev/fuse, micromamba, Maven and Python.
	$(INSTALL)/sdk $(BIN)/sdk snapshots
	$(WITH_MINIO) FOREBAY_SDKS=$(BIN)/sdk $(SUITE) ./system/sdk -run TestDatasetSnapshots

test-checkpoint: ## Save and load PyTorch's distributed checkpoints on two mounts of a bucket. Needs root and Python, and downloads 4 GB.
	$(INSTALL)/debian fuse3
	$(INSTALL)/torch $(BIN)/torch
	FOREBAY_TORCH=$(BIN)/torch/bin/python $(SUITE) ./cmd/forebay -run TestDistributedCheckpoint

test-ufs: ## Test each driver against a server: HDFS, Swift, MinIO, Azurite and fake-gcs-server. Needs root to install Swift.
	$(INSTALL)/stores $(BIN)/stores
	FOREBAY_STORES=$(BIN)/stores $(SUITE) $(call tagged,integration,./system/ufs/drivers)

test-huggingface: ## Load a model from huggingface.co with transformers, through a FUSE mount. Needs root and Python, and downloads 4 GB.
	$(INSTALL)/debian fuse3
	$(INSTALL)/transformers $(BIN)/transformers
	FOREBAY_TRANSFORMERS=$(BIN)/transformers/bin/python $(SUITE) ./cmd/forebay -run TestHuggingFace

test-security: ## Attack real clusters, and run the security guide. Needs root. UPDATE=1 rewrites the permissions page.
	$(INSTALL)/debian iproute2
	$(SUITE) ./system/security/integration $(if $(UPDATE),-update)
	$(SUITE) ./system/gateway -run TestSecurity

test-metrics: ## Check the metrics, alerts and dashboard with a real Prometheus. Needs apt-get or Prometheus.
	$(INSTALL)/prometheus $(BIN)/prometheus
	FOREBAY_PROMETHEUS=$(BIN)/prometheus/usr/bin $(SUITE) $(call tagged,integration,./deploy/monitoring)

# These tests run in namespaces of their own, without a network. So they cannot download modules.
ISOLATED_SUITE = $(SUITE) -exec $(CURDIR)/.ci/isolate
PREPARE_ISOLATION = $(INSTALL)/debian iproute2 && $(GO) mod download

test-csi: $(CSI_SANITY) ## Run csi-sanity on real FUSE mounts, and kill the CSI plugin and the mounter under open files. Needs root.
	$(PREPARE_ISOLATION)
	FOREBAY_CSI_SANITY=$(CSI_SANITY) $(ISOLATED_SUITE) ./fuse/csi

KUBERNETES := kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16
PROMETHEUS_OPERATOR := github.com/prometheus-operator/prometheus-operator@v0.85.0
test-chart: ## Install the Helm chart on a real API server, and run its pods in network namespaces. Needs root and micromamba.
	$(PREPARE_ISOLATION)
	$(if $(FOREBAY_KUBERNETES),,$(INSTALL)/conda $(BIN)/kubernetes $(KUBERNETES))
	$(GO) mod download $(PROMETHEUS_OPERATOR)
	FOREBAY_PROMETHEUS_OPERATOR=$$($(GO) list -m -f '{{.Dir}}' $(PROMETHEUS_OPERATOR)) \
	  FOREBAY_KUBERNETES=$(or $(FOREBAY_KUBERNETES),$(BIN)/kubernetes/bin) $(ISOLATED_SUITE) ./deploy/helm

test-packages: ## Check the release configuration, systemd units and Compose file, and install the deb. Needs micromamba and root.
	$(INSTALL)/release $(BIN)/release
	FOREBAY_RELEASE_TOOLS=$(BIN)/release/bin $(SUITE) ./deploy/packages

GUEST ?=
test-vm: ## Test NFS, systemd and a kubelet in a QEMU guest with Linux 6.1. Needs root and micromamba. Select with GUEST=NFS.
	$(INSTALL)/vm $(BIN)/vm
	$(INSTALL)/release $(BIN)/release
	$(INSTALL)/conda $(BIN)/kubernetes $(KUBERNETES)
	FOREBAY_VM=$(BIN)/vm FOREBAY_RELEASE_TOOLS=$(BIN)/release/bin FOREBAY_KUBERNETES=$(BIN)/kubernetes/bin \
	  $(SUITE) -tags e2e,integration,vm -timeout 90m -run '^TestGuest$(GUEST)' ./deploy/...

test-deploy: test-chart test-packages ## Run test-chart and test-packages.

test-peers: ## Check that the benchmarks drive Alluxio, rclone and s3fs correctly. Needs root, Maven and micromamba.
	$(PREPARE_ISOLATION)
	$(INSTALL)/debian s3fs fuse3
	$(INSTALL)/clients $(BIN)/clients rclone
	$(INSTALL)/alluxio $(BIN)/alluxio
	PATH="$(BIN)/clients/rclone/bin:$$PATH" FOREBAY_ALLUXIO=$(BIN)/alluxio $(ISOLATED_SUITE) $(call tagged,integration,./bench/testbed ./bench/internal/alluxio)

test-broadcast: ## Load one file on 8 real nodes with limited links, and on 1,000 simulated ones. Needs root and /dev/fuse.
	$(INSTALL)/debian iproute2
	$(SUITE) -p 1 -run '^(TestEightNodes|TestThousandNodes)$$' ./bench/internal/broadcast ./sim/cluster

test-readers: ## Simulate 30,000 caching clients on 3,000 workers, who read a tree that is being written.
	$(SUITE) -run '^TestThirtyThousandReaders$$' ./sim/cluster

test-savings: ## Replay generated access logs on real clusters, and compare with the savings report.
	$(SUITE) -parallel 4 $(call tagged,integration,./bench/savings)

suites: ## List the targets that the GitHub workflow runs.
	@echo lint test test-e2e demo sim lincheck lincheck-contents test-race test-crash test-namespace test-tutorial $(INTEGRATION)

##@ Long tests, which CI does not run

lincheck-long: build ## Run lincheck with five masters for 15 minutes.
	$(LAB) check run --masters 5 --groups 8 --duration 15m --min-operations 1000000 --timeout 5m $(LINCHECK)

mutants: ## Measure how many bugs in sim/mutants the seeds of make sim detect. Select with MUTANTS="-only NAME".
	@mkdir -p $(BIN)
	$(GO) run ./cmd/forebay-mutants -json $(BIN)/mutants.json $(MUTANTS)

lincheck-mutants: ## Check that lincheck detects each bug in linearizability/mutants.
	@mkdir -p $(BIN)
	$(GO) run ./cmd/forebay-mutants -real -json $(BIN)/lincheck-mutants.json $(MUTANTS)

sim-cover: $(BIN)/simcover ## Check that make sim covers 70% of the master, worker, job, client and FUSE code.
	$(BIN)/simcover -profile $(BIN)/sim.cover $(SIMCOVER)

DURATION ?= 20m
soak: build ## Kill processes under a load through all interfaces for DURATION. Check for lost data and leaks.
	$(LAB) bench run soak --out $(BIN)/results $(if $(filter-out 20m,$(DURATION)),--set duration=$(DURATION))

test-lost-disks: build ## Check for ten minutes that acknowledged writes survive the loss of workers' disks.
	$(LAB) crash --forebay $(BIN)/forebay --lose-disks --duration 10m --kills 1

FUZZTIME ?= 20s
fuzz: ## Run each fuzz test for FUZZTIME. Select directories with FUZZ=system/dfs.
	@GO='$(GO)' .ci/fuzz $(FUZZTIME) $(or $(FUZZ),.)

vulncheck: ## Check the dependencies for known vulnerabilities. Needs access to vuln.go.dev.
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...

##@ Results and the paper

# QUICK=1 uses small parameters, and leaves the published results alone.
RESULTS ?= $(if $(QUICK),results/quick,results)
SELECTED = $(or $(ONLY),main)

# $(call for,NAMES,TEXT) is TEXT if one of these experiments or suites is selected.
for = $(if $(filter $1,$(SELECTED)),$2)

# Alluxio listens on all interfaces, so experiments run in a network namespace that has only loopback.
LOOPBACK_ONLY = isolated() { \
  if unshare -n ip link set lo up 2>/dev/null; \
  then unshare -n sh -c 'ip link set lo up && exec "$$@"' sh "$$@"; else "$$@"; fi; }; isolated

results: build ## Remake the main suite in results/, or ONLY=NAME. Takes over an hour, and needs root; see QUICK=1 and TRACES=DIR.
	$(call for,main long alluxio anomalies dlio mounts namespace broadcast,$(MAKE) peers)
	-$(call for,main anomalies faults,$(WITH_MINIO) true)
	-$(call for,long applications,$(INSTALL)/sdk $(BIN)/sdk spark)
	-$(call for,long dlio,$(INSTALL)/dlio $(BIN)/dlio)
	-$(call for,long mutants,rm -f $(BIN)/mutants.json && $(MAKE) mutants)
	$(LOOPBACK_ONLY) env $(MINIO_ENV) FOREBAY_ALLUXIO=$(BIN)/alluxio FOREBAY_SDKS=$(BIN)/sdk \
	  FOREBAY_DLIO=$(BIN)/dlio FOREBAY_TRACES="$(TRACES)" $(call for,long applications,$$($(INSTALL)/ml $(BIN)/ml)) \
	  $(LAB) bench run --out $(RESULTS) $(if $(QUICK),--quick) $(SELECTED)

peers: ## Install rclone, s3fs and Alluxio. A peer that cannot be installed is shown as missing.
	-$(INSTALL)/debian s3fs fuse3 libfuse2 iproute2
	-$(INSTALL)/clients $(BIN)/clients rclone && ln -sf clients/rclone/bin/rclone $(BIN)/rclone
	-$(INSTALL)/alluxio $(BIN)/alluxio

TEX := texlive-latex-base texlive-latex-recommended texlive-fonts-recommended texlive-pictures latexmk
paper: ## Build paper/forebay.pdf with the numbers and figures in results/. Installs TeX Live if it is missing.
	@command -v latexmk >/dev/null || $(INSTALL)/debian $(TEX)
	$(GO) run ./paper/numbers results paper
	cd paper && latexmk -pdf -silent -halt-on-error -outdir=$(BIN)/paper paper.tex >/dev/null || \
	  { grep -A3 '^!' $(BIN)/paper/paper.log; exit 1; }
	@! grep -E 'undefined|multiply defined|Overfull .hbox' $(BIN)/paper/paper.log
	cp $(BIN)/paper/paper.pdf paper/forebay.pdf

# Tools.

$(BIN)/strictproto $(BIN)/realtime $(BIN)/simcover: $(TOOLS)/go.mod $(wildcard $(TOOLS)/*/*.go)
	cd $(TOOLS) && $(GO) build -o $@ ./$(@F)
$(BIN)/protoc-gen-go: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ google.golang.org/protobuf/cmd/protoc-gen-go
$(BIN)/protoc-gen-go-grpc: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ google.golang.org/grpc/cmd/protoc-gen-go-grpc
$(BIN)/protoc-gen-go-vtproto: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ github.com/planetscale/vtprotobuf/cmd/protoc-gen-go-vtproto
$(BIN)/gotestsum: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ gotest.tools/gotestsum
# The linter must be built with a Go that is as new as go.mod asks for, and conda-forge's is not.
$(BIN)/golangci-lint-%:
	GOBIN=$(BIN) $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$*
	mv $(BIN)/golangci-lint $@
$(BIN)/buf-%:
	$(INSTALL)/go-tool $@ github.com/bufbuild/buf/cmd/buf $*
$(BIN)/csi-sanity-%:
	GOBIN=$(BIN) $(GO) install github.com/kubernetes-csi/csi-test/v5/cmd/csi-sanity@$*
	mv $(BIN)/csi-sanity $@
