# The two commands of the README are `make demo` and `make test`. Everything else serves those who change Forebay.
# Go and make are enough: every tool comes through the Go module proxy, at the versions pinned in .ci/tools/go.mod.

GO      ?= go
BIN     := $(CURDIR)/.bin
TOOLS   := $(CURDIR)/.ci/tools
VERSION := $(shell git describe --always --dirty 2>/dev/null || echo unknown)
LDFLAGS := -X github.com/forebay/forebay/system/node.Version=$(VERSION)
# The race detector needs a C compiler, which is more than a fresh machine may have.
RACE    := $(shell command -v cc >/dev/null 2>&1 && echo -race)
# The S3 server that the S3 suite runs against.
VERSITYGW := $(BIN)/versitygw-v1.8.0

.PHONY: all build demo test test-race test-crash bench lint fuzz proto proto-check clean results

all: build

## build: the binaries, in .bin
build:
	$(GO) build -ldflags '$(LDFLAGS)' -o $(BIN)/ ./cmd/...

## demo: a real cluster over a directory of real files, with a leader killed on the way
demo: build
	$(BIN)/forebay-lab demo --forebay $(BIN)/forebay

## test: lint, generated code, all packages, suites on real servers. A test that
## fails is not run again: a flaky test is a bug in the test or in the code
test: lint proto-check build $(VERSITYGW) $(BIN)/gotestsum
	cd $(TOOLS) && $(GO) test -count=1 ./... # they look at the code beside their module, which go test's cache does not see
	FOREBAY_VERSITYGW=$(VERSITYGW) FOREBAY_REQUIRE_S3=1 $(BIN)/gotestsum --format pkgname --format-hide-empty-pkg \
	  --packages ./... -- -timeout 20m -count=1

## test-posix: what POSIX says of every call of a file system, on a mount and on the local disk: the project's tables (fuse/testdata/posix)
## and go-fuse's cases. Needs root and /dev/fuse. Lists what is skipped, and why; `make test` runs the same
.PHONY: test-posix
test-posix:
	@mkdir -p $(BIN)
	@$(GO) test -count=1 -v -run '^TestPosix' ./fuse >$(BIN)/posix.txt 2>&1; code=$$?; \
	  grep -E '^ +[a-z]+_test\.go|^ *--- (SKIP|FAIL)|^(ok|FAIL|panic)' $(BIN)/posix.txt; \
	  echo "$$(grep -c -- '--- PASS' $(BIN)/posix.txt) cases passed; all of them are in $(BIN)/posix.txt"; exit $$code

## test-minio: the S3 driver and the under-store tests against MinIO, with versioned buckets. Installs MinIO from conda-forge with
## micromamba, unless FOREBAY_MINIO names a binary
FOREBAY_MINIO ?= $(BIN)/minio/bin/minio
.PHONY: test-minio
test-minio:
	@test -x $(FOREBAY_MINIO) || command -v micromamba >/dev/null || { \
	  echo "test-minio: skipped: install micromamba, or set FOREBAY_MINIO to a MinIO server binary"; exit 0; }; \
	  { test -x $(FOREBAY_MINIO) || micromamba create -q -y -p $(BIN)/minio -c conda-forge minio-server; } && \
	  FOREBAY_MINIO=$(FOREBAY_MINIO) $(GO) test -count=1 -run MinIO ./system/ufs/s3 ./cmd/forebay/cli

## test-pjdfstest: a public suite of POSIX on a mount (PJDFSTEST="rename link" for some of it). Installs it with cargo; needs root and /dev/fuse
.PHONY: test-pjdfstest
test-pjdfstest: build
	.ci/pjdfstest $(PJDFSTEST)

## validate-ml: PyTorch and TensorFlow train through the mount, from S3 and from the local disk, and must learn the same. Installs them in
## .bin/ml, or says what could not be (ML="--samples 200 --epochs 2" for a short run, "--out results" to keep the figures)
.PHONY: validate-ml
validate-ml: build $(VERSITYGW)
	@test -w /dev/fuse || { echo "validate-ml: skipped: this machine has no /dev/fuse that we may use"; exit 0; }; \
	  frameworks=$$(workloads/ml/install $(BIN)/ml | xargs) && { \
	  [ -n "$$frameworks" ] || { echo "validate-ml: skipped: neither framework can be installed here"; exit 0; }; } && \
	  $(BIN)/forebay-lab training --s3-server $(VERSITYGW) $$frameworks $(ML)

## test-crash: 200 kills of random masters and workers under load (CRASHES=n for another number)
CRASHES ?= 200
test-crash: build
	$(BIN)/forebay-lab crash --forebay $(BIN)/forebay --kills $(CRASHES)

## soak: ten minutes of writes, renames, removals and evictions while workers lose their disks: what was acknowledged arrives in the under store
.PHONY: soak
soak: build
	$(BIN)/forebay-lab crash --forebay $(BIN)/forebay --lose-disks --duration 10m --kills 1

## failover: 100 leaders killed under load, and how long writes stood still: results/failover (FAILOVER="--method pause" for silent ones)
.PHONY: failover
failover: build
	$(BIN)/forebay-lab failover --forebay $(BIN)/forebay --out results $(FAILOVER)

## test-race: the concurrent packages under the race detector, which needs a C compiler
test-race: $(VERSITYGW) $(BIN)/gotestsum
	@test -n "$(RACE)" || { echo "test-race: skipped: the race detector needs a C compiler"; exit 0; }; \
	  FOREBAY_VERSITYGW=$(VERSITYGW) $(BIN)/gotestsum --format pkgname --format-hide-empty-pkg \
	  --packages './system/... ./fuse/... ./cmd/forebay/... ./sim/sched' -- -race -timeout 20m -count=1

## fuzz: every decoder, FUZZTIME each
FUZZTIME ?= 20s
fuzz:
	@set -e; $(GO) list ./... | while read -r pkg; do \
	  for f in $$($(GO) test -list '^Fuzz' $$pkg | grep '^Fuzz' || true); do \
	    echo "fuzz $$pkg $$f"; $(GO) test -run '^$$' -fuzz "^$$f\$$" -fuzztime $(FUZZTIME) $$pkg; \
	  done; done

## bench: the table of results/metadata and results/data, with raw data
bench: build
	$(BIN)/forebay-lab bench --forebay $(BIN)/forebay --out results

## bench-quorum: creates and reads of 1, 3 and 5 masters beside a bare hashicorp/raft, in results/quorum
.PHONY: bench-quorum
bench-quorum: build
	$(BIN)/forebay-lab bench --only quorum --files 100000 --out results

## bench-clients: 30,000 clients on one master and one worker, in results/clients; reads from a worker beside a bare gRPC stream, in
## results/remote; eviction policies on traces, in results/eviction
.PHONY: bench-clients
bench-clients: build
	$(BIN)/forebay-lab clients --out results
	$(BIN)/forebay-lab remote --out results
	$(BIN)/forebay-lab cache --out results

## bench-fuse: mounts beside the local disk, go-fuse's loopback and, after `make rclone`, rclone, in results/fuse. Needs root and /dev/fuse
## (FUSE="--files 20000 --entries 1000000" for a long run)
.PHONY: bench-fuse
bench-fuse: build
	$(BIN)/forebay-lab fuse --out results $(addprefix --rclone ,$(wildcard $(BIN)/rclone)) $(FUSE)

## lint: vet, staticcheck, formatting, layers and the host seam
lint: $(BIN)/staticcheck
	@test -z "$$(gofmt -l $$(git ls-files '*.go' ':!*.pb.go'))" || { gofmt -l $$(git ls-files '*.go' ':!*.pb.go'); echo "not gofmt'ed"; exit 1; }
	$(GO) vet ./...
	$(BIN)/staticcheck ./...
	$(GO) test ./system

PROTOGEN := $(addprefix $(BIN)/,protogen protoc-gen-go protoc-gen-go-grpc protoc-gen-go-vtproto)

## proto: generate the protocol's code
proto: $(PROTOGEN)
	$(BIN)/protogen system/proto $(BIN)

## proto-check: fail when the committed generated code is not what proto makes
proto-check: $(PROTOGEN)
	@d=$$(mktemp -d) && cp system/proto/*.proto $$d && $(BIN)/protogen $$d $(BIN) && \
	for f in $$d/*.pb.go; do cmp -s $$f system/proto/$$(basename $$f) || { echo "$$(basename $$f) is not fresh: run make proto"; exit 1; }; done; rm -rf $$d

$(BIN)/protogen: $(TOOLS)/go.mod $(TOOLS)/protogen/main.go
	cd $(TOOLS) && $(GO) build -o $@ ./protogen
$(BIN)/protoc-gen-go: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ google.golang.org/protobuf/cmd/protoc-gen-go
$(BIN)/protoc-gen-go-grpc: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ google.golang.org/grpc/cmd/protoc-gen-go-grpc
$(BIN)/protoc-gen-go-vtproto: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ github.com/planetscale/vtprotobuf/cmd/protoc-gen-go-vtproto
$(BIN)/staticcheck: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ honnef.co/go/tools/cmd/staticcheck
$(BIN)/gotestsum: $(TOOLS)/go.mod
	cd $(TOOLS) && $(GO) build -o $@ gotest.tools/gotestsum
$(VERSITYGW):
	GOBIN=$(BIN) $(GO) install github.com/versity/versitygw/cmd/versitygw@v1.8.0
	mv $(BIN)/versitygw $@


## versitygw, rclone: the S3 server and the peer of forebay-lab jobs load, in .bin
RCLONE := v1.76.0
.PHONY: versitygw rclone
versitygw: $(VERSITYGW)
rclone:
	GOBIN=$(BIN) $(GO) install github.com/rclone/rclone@$(RCLONE)

clean:
	rm -rf $(BIN)

## mutants: plant the bugs of sim/mutants in the production code, one by one: the sweep must kill each (MUTANTS="-only name,rename*")
.PHONY: mutants
# sim sweeps small clusters with faults, and runs one of 3,000 workers and 30,000 clients for a moment. Seeds that fail are saved
# in sim-failures, for sim replay and sim shrink. SEEDS says how many.
SEEDS ?= 120
.PHONY: sim
sim: build
	$(BIN)/forebay-lab sim sweep --seeds $(SEEDS) --faults all --allow-unreached
	$(BIN)/forebay-lab sim run --scenario training-epoch --workers 3000 --clients 30000 --duration 15s --rate 0.1 --seed 7

mutants:
	$(GO) run ./cmd/forebay-mutants -json $(BIN)/mutants.json $(MUTANTS)

## sim-cover: statement coverage of system/ by a sweep and the small scenarios; fails below 70% of master, worker, job or client
.PHONY: sim-cover
sim-cover:
	cd $(TOOLS) && $(GO) build -o $(BIN)/simcover ./simcover
	$(BIN)/simcover $(SIMCOVER)

## results-sim: every scenario of the simulator, with reports, raw data and plots in results/sim-*; tens of minutes and 17 GB, most of it for load-million and zone-repair-large (the storm of 100 million blocks takes 9 GB and four: forebay-lab sim results --scenario registration-storm --blocks 100000000)
.PHONY: results-sim
results-sim: build
	$(BIN)/forebay-lab sim results --out results
	$(BIN)/forebay-lab sim results --out results --scenario registration-storm --blocks 1000000

## lincheck: a minute of 3 real masters under every fault, and Porcupine's verdict; history, pictures and timelines in check-results
.PHONY: lincheck
LINCHECK ?= --seed 1
lincheck: build
	$(BIN)/forebay-lab check run --duration 65s --min-operations 20000 --witness=false $(LINCHECK)

## lincheck-long: the same with 5 masters and at least a million operations, which takes 15 minutes
.PHONY: lincheck-long
lincheck-long: build
	$(BIN)/forebay-lab check run --masters 5 --groups 8 --duration 15m --min-operations 1000000 --timeout 5m $(LINCHECK)

## lincheck-mutants: plant the bugs of linearizability/mutants, one by one: forebay-lab check must find each (MUTANTS="-only name")
.PHONY: lincheck-mutants
lincheck-mutants:
	$(GO) run ./cmd/forebay-mutants -real -json $(BIN)/lincheck-mutants.json $(MUTANTS)
