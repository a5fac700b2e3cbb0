# Convoke. `make` shows what there is.

# The programs in compat/ belong to a release: they are not linted or documented.
CURRENT := --workspace --exclude compat-programs
EVERY_TARGET := $(CURRENT) --all-targets --all-features
# Without cargo-nextest the tests run under plain cargo.
NEXTEST := $(shell cargo nextest --version >/dev/null 2>&1 && echo yes)
SKIP_LOG := $(CURDIR)/target/skipped-tests.txt
# The release whose nodes `make soak` replaces under load.
OLD_RELEASE := 84001220

THREE_NODES := start-cluster start-node1 start-node2 start-node3 clean

.PHONY: $(THREE_NODES) help run demo test test-all test-quick test-build test-run test-docs compat compat-build compat-run matrix verify contracts instructions docs portable fix soak bench-quick bench

help: ## Show this list
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z0-9-]+):.*## (.*)/  \1\t\2/' | expand -t 16

run: ## Run the order system: three nodes in one process, nothing else needed
	cargo run --locked -p orders

demo: ## Run it as three processes on a real NATS and Redis; Ctrl-C stops all
	@scripts/demo.sh

start-cluster: ## Run the three-node key-value store of examples/three-nodes; Ctrl-C stops all
start-node1: ## Run one of its nodes; start-node2 and start-node3 run the others
clean: ## Remove its logs and databases
$(THREE_NODES):
	@$(MAKE) --no-print-directory -C examples/three-nodes $@

test: ## Run the main tests on real NATS and Redis, without root; with ALL=1, run all tests
ifeq ($(ALL),1)
	@$(MAKE) --no-print-directory test-all
else
	@scripts/test-main.sh
endif

test-all: test-build
	@$(MAKE) --no-print-directory --keep-going test-docs test-run
	@if [ -s "$(SKIP_LOG)" ]; then echo "These tests were skipped, because a tool is missing:"; sort -u "$(SKIP_LOG)"; fi

# It names the whole workspace and all features, as `make test ALL=1` does, so that the two share their dependencies.
test-quick: ## Run the tests that need no server, in a few minutes; needs cargo-nextest
	cargo nextest run --locked --workspace --all-features --profile quick --lib \
		--config profile.dev.package.convoke-cluster.opt-level=0 \
		$(addprefix --test ,calls delivery flows leaders conformance wire)

test-build:
	scripts/get-servers.sh nats redis postgres
	scripts/get-servers.sh & cargo test --locked --workspace --all-features --no-run && wait $$!

test-run: export CONVOKE_SKIP_LOG = $(SKIP_LOG)
test-run:
	@rm -f "$(SKIP_LOG)"
ifeq ($(NEXTEST),yes)
	scripts/run-tests.py
else
	cargo test --locked --workspace --all-features --no-fail-fast --tests
endif

# The facade tests the examples of the macros.
test-docs:
	cargo test --locked --workspace --exclude convoke-macros --all-features --no-fail-fast --doc

compat: compat-build ## Check that the programs and stored data of releases still work
	@$(MAKE) --no-print-directory compat-run

compat-run:
	scripts/get-servers.sh nats redis postgres
	compat/run-programs.py; programs=$$?; compat/open-fixtures.py && compat/test-migration.py && exit $$programs

compat-build:
	@# Naming an example selects the features of the tests, so Cargo reuses what `make test ALL=1` compiled.
	cargo build --locked --workspace --all-features --example events \
		$(addprefix --bin ,'compat-*' 'run-*' convoke orders three-nodes-embedded node file-store)

matrix: ## Run the conformance suites and the order system on old and new versions of each server
	scripts/matrix.py

verify: ## Check format, lints, docs, packages, deployment, contracts, instructions, licences; print the size
	cargo fmt --all --check
	scripts/lint-scripts.sh
	cargo clippy --locked $(EVERY_TARGET) -- -D warnings
	@# With `--examples`, Cargo reuses the libraries that it checked for the lints.
	RUSTDOCFLAGS="-D warnings" cargo doc --locked $(CURRENT) --all-features --no-deps --lib --bins --examples
	cargo check --locked -p orders
	cargo check --locked -p convoke --no-default-features
	cargo package --quiet --locked --workspace --no-verify --allow-dirty
	scripts/book-tests.py
	scripts/book-reference.py
	scripts/deployment.sh
	scripts/contracts.sh
	scripts/instructions.py
	scripts/deny.sh
	scripts/size.py

instructions: ## Accept what the paths of each message cost now, for benches/instructions.json
	scripts/get-servers.sh valgrind
	scripts/instructions.py --accept

contracts: ## Accept the messages of the order system as they are now, for examples/orders/contracts.json
	cargo run --quiet --locked -p orders -- describe --output json | \
		cargo run --quiet --locked -p convoke-cli -- contracts check --contracts examples/orders/contracts.json --write

docs: ## Build the book of docs/ into target/book, check its links, and test its programs
	scripts/book.sh
	cargo test --locked -p convoke --all-features --doc

portable: ## Check each crate and feature by itself, the clusters for Windows, and the image; before a release
	scripts/each-feature.sh
	scripts/lean.sh
	scripts/windows.sh
	scripts/image.sh

fix: ## Write what can be written: lints, then format
	cargo clippy --fix --allow-dirty --allow-staged $(EVERY_TARGET)
	cargo fmt --all

soak: export CONVOKE_PROPTEST_CASES = 1000000
soak: export CONVOKE_SOAK = 1
soak: export CONVOKE_REQUIRE_SERVERS = 1
soak: export CONVOKE_OLD_BIN = $(CURDIR)/target/releases/$(OLD_RELEASE)/bin
soak: ## Run all tests in their long form, including those that `make test ALL=1` leaves out
	scripts/get-servers.sh
	scripts/build-release.sh $(OLD_RELEASE)
	cargo test --profile soak --locked --workspace --all-features --no-fail-fast --lib --tests
	@$(MAKE) --no-print-directory compat-build
	compat/test-migration.py --soak

bench-quick: ## Measure beside raw clients, without the peers
	scripts/get-servers.sh nats redis postgres
	cargo run --release --locked -p convoke-benches -- quick --seconds 0.4

bench: ## Measure everything beside all peers, and write benches/results
	scripts/get-servers.sh nats redis postgres
	scripts/get-peers.sh & cargo build --release --locked -p convoke-benches && wait $$!
	cargo run --release --locked -p convoke-benches -- all --seconds 0.4 --into benches/results
