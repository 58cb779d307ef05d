# Two commands set Strake up: `make run` and `make test`. Everything else is for
# those who work on it.
SHELL := /bin/bash
GO    ?= go
BIN   := bin/strake
ROOT  := $(shell id -u)

# Where `make run` mounts the file system; the data directory is Strake's own
# default and is printed at start.
MOUNT ?= $(HOME)/strake

.DEFAULT_GOAL := help
.PHONY: help run test test-all check lint format build needs acceptance bench nightly soak long race chaos model simulate scale histories kubernetes buckets s3-tests pynfs fuzz docs screenshot packages release image demo clean

help: ## list these targets
	@awk -F':.*## ' '/^[a-z0-9-]+:.*## /{printf "  make %-11s %s\n",$$1,$$2}' $(MAKEFILE_LIST)

run: build ## build and start Strake with no configuration, mounted at ~/strake (MOUNT=DIR for elsewhere)
	@tools/needs run
	@exec $(BIN) serve --mount "$(MOUNT)"

test: build ## the fast tests: a few minutes, without root, and nothing is installed
	@tools/test fast

test-all: build ## every test; as root on Debian it first installs what they need
	@tools/needs deploy
	@tools/needs test
	@tools/test all

build: ## build bin/strake
	@test -e $(BIN) || echo "The first build takes about 13 minutes of processor time, which is about 7 minutes on two cores."
	@mkdir -p bin
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags=-s -o $(BIN) ./cmd/strake

check: lint test ## lint and the fast tests

lint: build ## golangci-lint, which includes go vet, actionlint and the checks of the JavaScript; tools/ pins their versions
	@tools/test lint

format: ## format the JavaScript
	@tools/console/check --write

acceptance: build ## the real jobs on a real mount, with kill -9 in the middle of each; MEMORY=192MiB sets and checks a limit
	@tools/needs acceptance
	$(GO) run ./test/acceptance -strake $(BIN) $(if $(MEMORY),-memory $(MEMORY))

bench: build ## compare with a loopback mount of the same disk
	@tools/needs acceptance
	$(GO) run ./bench

nightly: build ## what is too long for CI: race-built servers, a rolling upgrade, new model seeds, chaos, real buckets, arm64, the soak; needs root
	@tools/needs acceptance
	@tools/needs deploy
	@tools/needs recipes
	@tools/needs test
	@tools/test nightly

# With CI=true, a missing program fails the soak instead of skipping it.
soak: build ## 90 minutes of real programs on a disk, a NAS and a bucket, with restarts and outages (LENGTH=20m for less); needs root
	@tools/needs acceptance
	@tools/needs test
	CI=true STRAKE_BIN_SHIPPED=$(abspath $(BIN)) CGO_ENABLED=0 $(GO) test -trimpath -count=1 -v -timeout 0 -run '^TestSoak$$' ./test/soak -length $(or $(LENGTH),90m)

long: build ## the long campaigns: crash points, kill -9, random histories
	STRAKE_LONG=1 $(GO) test -timeout 6h -v ./test/... 

race: build ## the fast tests under the race detector
	@tools/test race

chaos: ## 200 scripts of failing hardware and operator mistakes (CHAOS="FROM TO" or CHAOS=FILE for others); see docs/internals/testing.md
	@tools/chaos $(CHAOS)

model: build ## 200 stories through every door, compared with a reference model (SEEDS="FROM TO" for others); see docs/internals/testing.md
	@tools/needs test
	STRAKE_BIN=$(abspath $(BIN)) $(GO) test -count=1 -v -timeout 0 -run '^TestSeeds$$' ./test/model -seeds "$(or $(SEEDS),1 200)"

simulate: ## 500 groups of nodes in simulated time, whose disks, clocks and network fail (SEEDS="FROM TO" for others)
	@tools/simulate $(SEEDS)

scale: ## thousands of drives, years of failures, bad days: prints the tables of bench/RESULTS.md (SEEDS="FROM TO" for other days)
	@tools/scale $(if $(SEEDS),seeds $(SEEDS))

histories: ## half an hour of clients on all nodes of a cluster in which everything fails (SEED=N for another)
	STRAKE_LONG=1 $(GO) test -count=1 -v -timeout 2h -run '^TestHistories$$' ./test/cluster -args -seed $${SEED:-1}

kubernetes: build ## the Helm chart on a real Kubernetes of one node; needs root, and installs that
	@tools/needs kubernetes
	STRAKE_KUBERNETES=1 STRAKE_BIN=$(abspath $(BIN)) CGO_ENABLED=0 $(GO) test -trimpath -count=1 -v -timeout 1h ./test/kubernetes

buckets: build ## conformance and a store's whole life on real Ceph, Garage, SeaweedFS and MinIO (ONLY=Ceph for one); needs root, and installs them
	@tools/needs buckets
	@tools/needs acceptance
	STRAKE_BUCKETS=1 STRAKE_BIN=$(abspath $(BIN)) CGO_ENABLED=0 $(GO) test -trimpath -count=1 -v -timeout 2h -run '^Test$(ONLY)' ./test/buckets

s3-tests: build ## Ceph's s3-tests, from the checkout S3TESTS=DIR (PYTHON=PROGRAM has its requirements); writes test/s3tests/README.md
	@test -d "$(S3TESTS)/s3tests" || { echo "give S3TESTS=DIR, a checkout of Ceph's s3-tests: see test/s3tests/README.md" >&2; exit 2; }
	STRAKE_BIN=$(abspath $(BIN)) $(GO) test -count=1 -v -timeout 2h -run '^TestSuite$$' ./test/s3tests -suite "$(abspath $(S3TESTS))" \
		$(if $(PYTHON),-python "$(if $(findstring /,$(PYTHON)),$(abspath $(PYTHON)),$(PYTHON))") $(if $(AGAIN),-again)

pynfs: build ## pynfs against Strake and nfs-ganesha, from the checkout PYNFS=DIR (TESTS=CODES: only those, on Strake); writes test/pynfs/README.md
	@test -f "$(PYNFS)/nfs4.1/xdrdef/nfs4_pack.py" || { echo "give PYNFS=DIR, a built checkout of pynfs: see test/pynfs/README.md" >&2; exit 2; }
	STRAKE_BIN=$(abspath $(BIN)) $(GO) test -count=1 -v -timeout 15m -run '^TestSuite$$' ./test/pynfs -suite "$(abspath $(PYNFS))" \
		$(if $(PYTHON),-python "$(if $(findstring /,$(PYTHON)),$(abspath $(PYTHON)),$(PYTHON))") $(if $(TESTS),-tests "$(TESTS)")

fuzz: ## run every fuzz test for FUZZTIME (default 60s)
	@tools/fuzz $${FUZZTIME:-60s}

docs: build ## write the generated pages under docs/
	$(BIN) docs --out docs/reference
	$(GO) run ./bench/chart bench/results >docs/speed.svg

screenshot: build ## take the pictures of the README and the home guide; needs root and Chromium
	STRAKE_BIN=$(abspath $(BIN)) $(GO) test -count=1 -run '^TestHomeGuide$$' ./test/console -screenshot

packages: ## build deb, rpm and tar packages of this tree into dist/ (PLATFORMS=linux/amd64 for only that)
	@deploy/packages/build $(PLATFORMS)

release: ## the same from a clean commit, reproducibly and with release notes; see docs/internals/releasing.md
	@deploy/packages/build --release $(PLATFORMS)

image: build ## build the container image strake:latest
	@deploy/image/build

demo: build ## watch a store of six drives and a bucket lose two drives and repair itself
	@tools/demo

clean: ## remove what was built
	rm -rf bin dist
