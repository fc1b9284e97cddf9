# Run `make help` for the list of targets. Tools are installed in .bin through the Go module proxy.

GO      ?= go
BIN     := $(CURDIR)/.bin
TOOLS   := $(CURDIR)/.ci/tools
PYTHON_SDK := system/sdk/python/src/forebay
LAB     := $(BIN)/forebay-lab
VERSION := $(shell git describe --always --dirty 2>/dev/null || echo unknown)
LDFLAGS := -X github.com/forebay/forebay/system/version.Version=$(VERSION)
GOTEST  := $(BIN)/gotestsum --format pkgname --format-hide-empty-pkg

# These tools have too many dependencies to share .ci/tools/go.mod, so their versions are pinned here.
GOLANGCI  := $(BIN)/golangci-lint-v2.15.0
VERSITYGW := $(BIN)/versitygw-v1.8.0
CSI_SANITY := $(BIN)/csi-sanity-v5.6.0
RCLONE    := v1.76.0
PROTOGEN  := $(addprefix $(BIN)/,protogen protoc-gen-go protoc-gen-go-grpc protoc-gen-go-vtproto)

# make lint runs go vet, so go test need not repeat it.
export GOFLAGS := $(shell $(GO) env GOFLAGS) -vet=off

.DEFAULT_GOAL := build
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.* \#\# .*/\1/p' $(MAKEFILE_LIST))

##@ Basics

help: ## List the targets.
	@awk -F ':.* ## ' '/^##@/ { printf "\n%s\n", substr($$0, 5) } /^[a-z-]+:.* ## / { printf "  %-18s%s\n", $$1, $$2 }' \
	  $(MAKEFILE_LIST)

build: ## Build the binaries in .bin.
	$(GO) build -ldflags '$(LDFLAGS)' -o $(BIN)/ ./cmd/...

install: ## Install forebay and forebay-lab with go install.
	$(GO) install -ldflags '$(LDFLAGS)' ./cmd/forebay ./cmd/forebay-lab

demo: build ## Train from a slow store with and without Forebay, and then kill the leading master.
	$(LAB) demo --out $(BIN)/demo

test: proto-check $(VERSITYGW) $(BIN)/gotestsum ## Run the tests of all packages, including those against an S3 server.
	cd $(TOOLS) && $(GO) test -count=1 ./...
	FOREBAY_VERSITYGW=$(VERSITYGW) FOREBAY_REQUIRE_S3=1 $(GOTEST) --packages ./... -- -timeout 20m -count=1

clean: ## Remove the binaries and installed tools.
	rm -rf $(BIN)

##@ Development

test-short: $(BIN)/gotestsum ## Run the fast tests of the packages that changed.
	$(GOTEST) --packages ./... -- -short

lint: $(GOLANGCI) $(BIN)/prose ## Run golangci-lint, and check for retired words and long comments.
	$(BIN)/prose
	$(GOLANGCI) run ./...
	cd $(TOOLS) && $(GOLANGCI) run ./...

docs: ## Regenerate docs/reference.
	$(GO) test -count=1 ./docs -update

proto: $(PROTOGEN) ## Regenerate the Go code of the protocol, and its description for Python.
	$(BIN)/protogen system/proto $(BIN)
	mv system/proto/forebay.binpb $(PYTHON_SDK)

proto-check: $(PROTOGEN) ## Check that the generated protocol code is up to date.
	@d=$$(mktemp -d) && trap 'rm -rf $$d' EXIT && cp system/proto/*.proto $$d && $(BIN)/protogen $$d $(BIN) && \
	for f in $$d/*.pb.go $$d/*.binpb; do \
	  cmp -s $$f system/proto/$$(basename $$f) || cmp -s $$f $(PYTHON_SDK)/$$(basename $$f) || \
	  { echo "$$(basename $$f) is out of date: run make proto"; exit 1; }; \
	done

##@ Integration tests

RACE ?= ./system/master/... ./system/worker/... ./system/client/... ./system/rpc ./system/host/... ./fuse/...
test-race: $(VERSITYGW) $(BIN)/gotestsum ## Run the short tests of the servers, the client and FUSE under the race detector. Needs a C compiler.
	@command -v cc >/dev/null || { echo "test-race: skipped: the race detector needs a C compiler"; exit 0; }; \
	  FOREBAY_VERSITYGW=$(VERSITYGW) $(GOTEST) --packages '$(RACE)' -- -race -short -timeout 20m -count=1

test-posix: ## Compare a FUSE mount with the local disk, and list the skipped cases. Needs root and /dev/fuse.
	@mkdir -p $(BIN)
	@$(GO) test -count=1 -v -run '^TestPosix' ./fuse >$(BIN)/posix.txt 2>&1; code=$$?; \
	  grep -E '^ +[a-z]+_test\.go|^ *--- (SKIP|FAIL)|^(ok|FAIL|panic)' $(BIN)/posix.txt; \
	  echo "$$(grep -c -- '--- PASS' $(BIN)/posix.txt) cases passed; see $(BIN)/posix.txt"; exit $$code

FOREBAY_MINIO ?= $(BIN)/stores/minio/bin/minio
test-minio: ## Test the S3 driver against MinIO. Needs micromamba, or a server binary in FOREBAY_MINIO.
	@test -x $(FOREBAY_MINIO) || command -v micromamba >/dev/null || { \
	  echo "test-minio: skipped: install micromamba, or set FOREBAY_MINIO to a MinIO server binary"; exit 0; }; \
	  { test -x $(FOREBAY_MINIO) || micromamba create -q -y -p $(BIN)/stores/minio -c conda-forge minio-server; } && \
	  FOREBAY_MINIO=$(FOREBAY_MINIO) $(GO) test -count=1 -run MinIO ./system/ufs/s3 ./cmd/forebay/cli

test-ufs: ## Test each driver against a server: HDFS, Swift, MinIO, Azurite and fake-gcs-server. Needs root to install Swift.
	system/ufs/ufstest/storeserver/install $(BIN)/stores
	FOREBAY_STORES=$(BIN)/stores $(GO) test -count=1 -timeout 30m -v ./system/ufs/drivers -run TestServers

# The gateway tests below skip, and say so, if Python, Java, Maven, Node.js or Chromium is missing.
WITH_CLIENTS = system/gateway/testdata/install $(BIN)/clients $(@:test-%=%) || exit $$(($$? != 3)); \
  FOREBAY_CLIENTS=$(BIN)/clients FOREBAY_VERSITYGW=$(VERSITYGW) $(GO) test -count=1 -v ./system/gateway -run

test-s3: $(VERSITYGW) $(BIN)/rclone ## Test the S3 gateway with seven clients and versitygw's suite. Needs Python.
	$(WITH_CLIENTS) TestS3

test-webhdfs: ## Test WebHDFS with Hadoop and fsspec. Needs Python, Java 11 or later, and Maven.
	$(WITH_CLIENTS) 'TestWebHDFS|TestHadoop'

test-rest: ## Check the REST API against its description with schemathesis. Needs Python.
	$(WITH_CLIENTS) 'TestREST|TestSchemathesis'

test-web: ## Click through the web console in Chromium. Needs Node.js. UPDATE=1 rewrites the screenshots in docs/images.
	$(if $(UPDATE),export FOREBAY_SCREENSHOTS=$(CURDIR)/docs/images;) $(WITH_CLIENTS) TestConsole -timeout 30m

# So do the tests of the Java and Python clients.
WITH_SDK = system/sdk/testdata/install $(BIN)/sdk $(@:test-%=%) || exit $$(($$? != 3)); \
  FOREBAY_SDKS=$(BIN)/sdk $(GO) test -count=1 -timeout 20m -v ./system/sdk -run

test-java: ## Test the Java client, and run Hadoop's file system contract tests. Needs Java 11 or later and Maven.
	$(WITH_SDK) TestJava

test-spark: ## Run queries with PySpark on forebay://. Needs Java 17, Maven and Python.
	$(WITH_SDK) TestSpark

test-python: ## Test the Python client with fsspec's suite, pandas, DuckDB, PyTorch and others. Needs Python.
	$(WITH_SDK) TestPython

test-security: ## Attack real clusters, and run the security guide. Parts need root. UPDATE=1 rewrites the permissions page.
	$(GO) test -count=1 -v ./system/security/integration $(if $(UPDATE),-update)
	$(GO) test -count=1 -v ./system/gateway -run TestSecurityMatrix

test-metrics: ## Check the metrics, alerts and dashboard with a real Prometheus, and the traces. Needs apt-get or Prometheus.
	deploy/monitoring/testdata/install $(BIN)/prometheus || exit $$(($$? != 3)); \
	  FOREBAY_PROMETHEUS=$(BIN)/prometheus/usr/bin $(GO) test -count=1 -v ./deploy/monitoring

# The Kubernetes tests run in namespaces of their own.
ISOLATE := $(CURDIR)/.ci/isolate
CAN_ISOLATE = unshare --mount --net true 2>/dev/null && test -c /dev/fuse || \
  { echo "$@: skipped: it needs root and /dev/fuse"; exit 0; }; \
  command -v ip >/dev/null || { apt-get update -qq && apt-get install -y -qq iproute2; } >/dev/null

test-csi: ## Run csi-sanity on real FUSE mounts, and kill the CSI plugin and the mounter under open files. Needs root.
	@$(CAN_ISOLATE); $(MAKE) -s $(CSI_SANITY) && \
	  FOREBAY_CSI_SANITY=$(CSI_SANITY) $(GO) test -count=1 -v -exec $(ISOLATE) ./fuse/csi $(TESTFLAGS)

KUBERNETES := kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16
PROMETHEUS_OPERATOR := github.com/prometheus-operator/prometheus-operator@v0.85.0
FOREBAY_KUBERNETES ?= $(BIN)/kubernetes/bin
test-chart: ## Install the Helm chart on a real API server, and run its pods in network namespaces. Needs root and micromamba.
	@$(CAN_ISOLATE); test -x $(FOREBAY_KUBERNETES)/helm || command -v micromamba >/dev/null || { \
	  echo "$@: skipped: install micromamba, or set FOREBAY_KUBERNETES to a directory with helm, kubectl, kube-apiserver and etcd"; \
	  exit 0; }; \
	  { test -x $(FOREBAY_KUBERNETES)/helm || micromamba create -q -y -p $(BIN)/kubernetes -c conda-forge $(KUBERNETES); } && \
	  $(GO) mod download $(PROMETHEUS_OPERATOR) && \
	  FOREBAY_PROMETHEUS_OPERATOR=$$($(GO) list -m -f '{{.Dir}}' $(PROMETHEUS_OPERATOR)) \
	  FOREBAY_KUBERNETES=$(FOREBAY_KUBERNETES) $(GO) test -count=1 -v -exec $(ISOLATE) ./deploy/helm $(TESTFLAGS)

test-deploy: test-chart test-packages ## Run test-chart and test-packages.

test-packages: ## Check the release configuration, systemd units and Compose file, and install the deb. Needs micromamba and root.
	@deploy/packages/testdata/install $(BIN)/release || exit $$(($$? != 3)); \
	  FOREBAY_RELEASE_TOOLS=$(BIN)/release/bin $(GO) test -count=1 -v ./deploy/packages

vulncheck: ## Check the dependencies for known vulnerabilities. Needs access to vuln.go.dev.
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...

CRASHES ?= 200
test-crash: build ## Kill random masters and workers under load, CRASHES times.
	$(LAB) crash --forebay $(BIN)/forebay --kills $(CRASHES)

SEEDS ?= 120
sim: build ## Simulate SEEDS small clusters with faults, and one of 3,000 workers. Failures go to sim-failures.
	$(LAB) sim sweep --seeds $(SEEDS) --faults all --allow-unreached
	$(LAB) sim run --scenario training-epoch --workers 3000 --clients 30000 --duration 15s --rate 0.1 --seed 7

test-namespace: build ## Import a million generated files into a real master, and verify them.
	d=$$(mktemp -d) && trap 'rm -rf $$d' EXIT && $(LAB) namespace build --files 1e6 --dir $$d

LINCHECK ?= --seed 1
lincheck: build ## Check three real masters for linearizability under faults. Reports go to check-results.
	$(LAB) check run --duration 65s --min-operations 20000 --witness=false $(LINCHECK)

##@ Long tests, which CI does not run

test-trino: ## Run Trino on the S3 gateway. Needs Python and micromamba, and downloads 1 GB.
	$(WITH_CLIENTS) TestTrino

test-tutorial: ## Follow docs/guide/own-policy.md in a new module.
	$(GO) test -count=1 -timeout 15m -v ./docs -run TestOwnPolicyTutorial -tutorial

test-race-all: ## Run test-race on all of the system, and the long tests of FUSE and Raft too.
	$(MAKE) test-race RACE='./system/... ./fuse/... ./cmd/forebay/... ./sim/sched'
	$(GOTEST) --packages './fuse ./system/journal/raftjournal' -- -race -timeout 20m -count=1 \
	  -skip '^(TestPosix|TestResumed|TestRealPrograms)'

lincheck-long: build ## Run lincheck with five masters for 15 minutes.
	$(LAB) check run --masters 5 --groups 8 --duration 15m --min-operations 1000000 --timeout 5m $(LINCHECK)

mutants: ## Check that the simulator detects each bug in sim/mutants. Select with MUTANTS="-only NAME".
	@mkdir -p $(BIN)
	$(GO) run ./cmd/forebay-mutants -json $(BIN)/mutants.json $(MUTANTS)

lincheck-mutants: ## Check that lincheck detects each bug in linearizability/mutants.
	@mkdir -p $(BIN)
	$(GO) run ./cmd/forebay-mutants -real -json $(BIN)/lincheck-mutants.json $(MUTANTS)

sim-cover: $(BIN)/simcover ## Check that simulations cover 70% of the master, worker, job and client code.
	$(BIN)/simcover $(SIMCOVER)

DURATION ?= 1h
soak: build ## Kill processes under a load through all interfaces for DURATION. Check for lost data and leaks.
	$(LAB) bench run soak --out $(BIN)/results $(if $(filter-out 1h,$(DURATION)),--set duration=$(DURATION))

test-lost-disks: build ## Check for ten minutes that acknowledged writes survive the loss of workers' disks.
	$(LAB) crash --forebay $(BIN)/forebay --lose-disks --duration 10m --kills 1

FUZZTIME ?= 20s
fuzz: ## Run each fuzz test for FUZZTIME.
	@set -e; $(GO) list ./... | while read -r pkg; do \
	  for f in $$($(GO) test -list '^Fuzz' $$pkg | grep '^Fuzz' || true); do \
	    echo "fuzz $$pkg $$f"; $(GO) test -run '^$$' -fuzz "^$$f\$$" -fuzztime $(FUZZTIME) $$pkg; \
	  done; done

test-pjdfstest: build ## Run pjdfstest on a FUSE mount. Needs cargo and root. Select with PJDFSTEST="rename link".
	.ci/pjdfstest $(PJDFSTEST)

##@ Results and the paper

# QUICK=1 uses small parameters, and leaves the published results alone.
RESULTS ?= $(if $(QUICK),results/quick,results)
BENCH    = $(LAB) bench run --out $(RESULTS) $(if $(QUICK),--quick)

results: build $(BIN)/rclone ## Remake results/, except the comparisons with peers. Takes 100 minutes; see QUICK=1 and ONLY=NAME.
	env $(if $(filter frameworks main,$(or $(ONLY),main)),$$(workloads/ml/install $(BIN)/ml)) $(BENCH) $(or $(ONLY),main)

# Alluxio listens on all interfaces, so the peers run in a network namespace that has only loopback.
WITH_PEERS = export FOREBAY_ALLUXIO=$(BIN)/alluxio; isolated() { \
  if unshare -n ip link set lo up 2>/dev/null; \
  then unshare -n sh -c 'ip link set lo up && exec "$$@"' sh "$$@"; else "$$@"; fi; }; isolated

results-peers: build peers ## Compare Forebay with Alluxio, rclone and s3fs. Takes 20 minutes, and needs root.
	$(WITH_PEERS) $(BENCH) $(or $(ONLY),peers)

billion: build ## Measure one master with up to a billion files, into results/namespace. Takes 60 to 90 minutes, and 25 GB in $TMPDIR.
	$(WITH_PEERS) $(BENCH) namespace

results-namespace: peers billion ## Install Alluxio, and then run make billion, which compares with it.

results-large-trees: build ## Measure a directory with 50 million files, and 10 million TTLs.
	$(BENCH) large-trees

results-tree-removal: build ## Measure the removal of a tree with 50 million files.
	$(BENCH) tree-removal

results-stores: build $(BIN)/rclone ## Measure each under-store driver beside rclone. Installs the servers as test-ufs does.
	system/ufs/ufstest/storeserver/install $(BIN)/stores
	FOREBAY_STORES=$(BIN)/stores $(BENCH) stores

results-remote-data: build $(BIN)/rclone ## Measure cold reads and writes through a mount of a slow store. Takes 30 minutes, and needs root.
	$(BENCH) remote-data

results-olap: build ## Measure Spark's queries on a slow store, directly and through Forebay. Needs Java 17, Maven and Python.
	system/sdk/testdata/install $(BIN)/sdk olap
	FOREBAY_SDKS=$(BIN)/sdk $(BENCH) olap

results-training: build ## Measure PyTorch's epochs with and without ordered prefetch. Needs Python.
	system/sdk/testdata/install $(BIN)/sdk python
	FOREBAY_SDKS=$(BIN)/sdk $(BENCH) training

results-java: build ## Compare the reads of the Java client with those of Alluxio's. Needs root, Maven and micromamba.
	system/sdk/testdata/install $(BIN)/sdk java
	bench/alluxio/install $(BIN)/alluxio
	export FOREBAY_SDKS=$(BIN)/sdk; $(WITH_PEERS) $(BENCH) java

results-import-failover: build ## Import 100 million files into three masters, and kill the leader.
	$(BENCH) import-failover

results-soak: build ## Run make soak for an hour, and record it in results/soak.
	$(BENCH) soak

results-mutants: build mutants ## Run make mutants, and record its outcome in results/mutants.
	$(LAB) bench run --out results mutants

peers: $(BIN)/rclone ## Install rclone, s3fs and Alluxio. A peer that cannot be installed is shown as missing.
	@hash s3fs fusermount3 ip 2>/dev/null || \
	  { apt-get update -qq && apt-get install -y -qq --no-install-recommends s3fs fuse3 iproute2; } >/dev/null 2>&1 || \
	  echo "peers: cannot install s3fs, fuse3 and iproute2, which needs apt-get and root"
	@bench/alluxio/install $(BIN)/alluxio || echo "peers: cannot install Alluxio"

TEX := texlive-latex-base texlive-latex-recommended texlive-fonts-recommended texlive-pictures latexmk
paper: ## Build paper/forebay.pdf with the numbers and figures in results/. Installs TeX Live if it is missing.
	@command -v latexmk >/dev/null || \
	  { apt-get update -qq && apt-get install -y -qq --no-install-recommends $(TEX); } >/dev/null 2>&1 || \
	  { echo "paper: TeX Live is missing, and cannot be installed without apt-get and root: install $(TEX)"; exit 1; }
	$(GO) run ./paper/numbers results paper
	cd paper && latexmk -pdf -silent -halt-on-error -outdir=$(BIN)/paper paper.tex >/dev/null || \
	  { grep -A3 '^!' $(BIN)/paper/paper.log; exit 1; }
	@! grep -E 'undefined|multiply defined|Overfull .hbox' $(BIN)/paper/paper.log
	cp $(BIN)/paper/paper.pdf paper/forebay.pdf

versitygw: $(VERSITYGW) ## Install the S3 server that the tests use.

# Tools.

$(BIN)/protogen $(BIN)/prose $(BIN)/simcover: $(TOOLS)/go.mod $(wildcard $(TOOLS)/*/*.go)
	cd $(TOOLS) && $(GO) build -o $@ ./$(@F)
$(BIN)/protoc-gen-go: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ google.golang.org/protobuf/cmd/protoc-gen-go
$(BIN)/protoc-gen-go-grpc: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ google.golang.org/grpc/cmd/protoc-gen-go-grpc
$(BIN)/protoc-gen-go-vtproto: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ github.com/planetscale/vtprotobuf/cmd/protoc-gen-go-vtproto
$(BIN)/gotestsum: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ gotest.tools/gotestsum
$(BIN)/golangci-lint-%:
	GOBIN=$(BIN) $(GO) install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$*
	mv $(BIN)/golangci-lint $@
$(BIN)/csi-sanity-%:
	GOBIN=$(BIN) $(GO) install github.com/kubernetes-csi/csi-test/v5/cmd/csi-sanity@$*
	mv $(BIN)/csi-sanity $@
$(BIN)/rclone:
	GOBIN=$(BIN) $(GO) install github.com/rclone/rclone@$(RCLONE) || echo "cannot install rclone"
$(BIN)/versitygw-%:
	GOBIN=$(BIN) $(GO) install github.com/versity/versitygw/cmd/versitygw@$*
	mv $(BIN)/versitygw $@
