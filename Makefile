# A command that lacks a tool names it and stops. `make deps` installs missing Debian packages.
.PHONY: $(shell sed -n 's/^\([a-z][a-z -]*\):.*/\1/p' Makefile)
.DEFAULT_GOAL := help
LONG_TEST = QUORATE_TEST_SECONDS=7200 dev/test.sh only
# The selection of dev/test/rust.sh. Any other enables different features, and compiles the engine again.
WORKSPACE = --locked --profile checks --workspace --features quorate-bridge/echo,quorate-engine/like-tests
# $(call program,NAME,BINARIES): builds the BINARIES of the package quorate-NAME, and names the program to run.
program = cargo build $(if $(PROFILE),--locked --profile $(PROFILE) -p quorate-$1,$(WORKSPACE) --test dependencies) \
    $(addprefix --bin ,$2) && $(or $(CARGO_TARGET_DIR),target)/$(or $(PROFILE),checks)/$1
BENCHMARK = dev/bench.sh $(if $(SECONDS),--seconds $(SECONDS)) $(OPTIONS)

# `make help` lists the targets described after two hashes, `make help-all` also those after one.
help:
	@sed -n 's/^\([a-z-]*\): .* ## \(.*\)/make \1\t\2/p' Makefile | expand -t 22
demo: servers    ## start three servers and show a failover, a lost quorum, a replaced disk and a client
	@dev/demo.sh
cluster: servers    ## run three servers on ports 3000, 4000 and 5000 (clients: 23000, 24000, 25000) until Ctrl-C
	@dev/cluster.sh
repl: build    ## a REPL with clj/dev/user.clj: (go) starts three nodes
	@lein repl
test:    ## test every feature, in about five minutes after the build; any single test: ONLY=quorate.kv-test
	@dev/test.sh $(if $(ONLY),only $(foreach name,$(ONLY),'$(name)'),quick)
verify:    ## check format, lints, reflection and docs; changes no file
	@dev/deps.sh ci && dev/verify.sh
ci:    ## run the linters and all tests but those in tests/full.txt, as CI does
	@.ci/run
ci-full:    ## run the linters and all tests, with the browser's and the slow ones
	@.ci/run full
release-check:    ## run everything long, for hours: PARTS="seeds mutants torture disks models fuzz upgrades ..."
	@dev/release-check.sh $(PARTS)
bench:    ## run benchmarks and write target/bench/report.md: PARTS="engine side-by-side ..." QUICK=1; see benches/README.md
	@$(BENCHMARK)
jar: deps    ## build the jars for other projects, fully optimised, with the native library of this machine
	@dev/jar.sh
dist: deps    ## build the jar and the archive for Linux, macOS and Windows, over an hour the first time: PLATFORMS="linux-x86_64 ..."
	@PLATFORMS="$(PLATFORMS)" dev/release.sh
docs: deps    ## build the manual as a searchable site in target/site
	@dev/docs/build.sh
help-all:    ## list the other targets, such as the parts of release-check
	@sed -n 's/^\([a-z-]*\): .* # \(.*\)/make \1\t\2/p' Makefile | expand -t 26

deps:    # check for Leiningen, ring, a C compiler and curl; install missing packages (Debian)
	@dev/deps.sh
build: deps    # build the native library and the Java classes
	@lein do native-library, javac
servers:    # build everything that `lein ring server` needs
	@dev/build-servers.sh
archive: deps    # build the server's archive for this machine only: target/quorate-VERSION.tar.gz
	@dev/dist.sh
bundle: deps    # build a signed bundle for Maven Central, and upload nothing; see docs/publishing.md
	@dev/bundle.sh
dependencies:    # report newer versions of the crates and jars, and security advisories for the crates (cargo-audit)
	@dev/dependencies.sh
test-integrations:    # test the Spring Boot starter and the ShedLock provider
	@dev/deps.sh ci && tests/integrations/run.sh
test-clients:    # run the kv, data, lock, queue, log and model tests through clients: ON="embedded partitioned server"
	@dev/test.sh only $(addprefix clients/,$(or $(ON),embedded partitioned server))
test-released:    # run the examples of the last release and of its manual on the current classes: ONLY=regex
	@dev/deps.sh ci && tests/released/manual.sh
test-deployments: deps    # run the systemd, Compose and Kubernetes files as local processes, with rolling restarts under load
	@QUORATE_ALL_DEPLOYMENTS=1 $(LONG_TEST) quorate.cluster.deployment-test
test-packages:    # get Quorate in each way there is, from empty folders: deps.edn, Leiningen, Maven, Gradle (10 minutes after `make jar`)
	@dev/deps.sh packages
	@tests/packages/run.sh
test-platforms: deps    # test the libraries for other platforms with emulators and Wine (10 minutes after `make dist`): JVMS="more programs java"
	@tests/platforms/run.sh $(JVMS)
fix: deps    # format the Rust sources and apply clippy's automatic fixes
	@dev/fix.sh
generate:    # rewrite the files and tables that are derived from the engine's numbers, and the manual's reference
	@QUORATE_REWRITE=1 dev/test.sh only rust/bridge/bindings/ quorate.reference-test
clean: deps    # delete all build output
	@lein clean && cargo clean
upgrade: deps    # upgrade three servers of the last release one by one, under load, beside old and new clients: FROM=0.6.0
	@dev/upgrade.sh "$(FROM)"
model: deps    # check queues, logs, locks and atoms against a model, under random faults: SEEDS=30 FROM=1 STEPS=500
	@lein run -m quorate.model $(or $(FROM),1) $(or $(SEEDS),30) $(or $(STEPS),500)
history: deps    # check transactions, cached reads and locks of the JVM APIs under faults: SEEDS=10 FROM=1 PHASES=10
	@lein run -m quorate.history $(or $(FROM),1) $(or $(SEEDS),10) $(or $(PHASES),10)
growth: deps    # run a bank through clients while its store grows to eight partitions on five servers, with crashes
	@lein run -m quorate.growth
openapi: deps    # test the OpenAPI description with schemathesis and a generated client: EXAMPLES=20 SEED=1
	@tests/openapi/install.sh
	@QUORATE_OPENAPI_EXAMPLES=$(or $(EXAMPLES),20) QUORATE_OPENAPI_SEED=$(or $(SEED),1) $(LONG_TEST) quorate.ring.openapi-test
test-console: deps    # browse a large store in Chromium: KEYS=1000000
	@dev/deps.sh full && QUORATE_CONSOLE_KEYS=$(or $(KEYS),1000000) $(LONG_TEST) quorate.console.data-test/large-stores-cost-no-more
scale: deps    # scale from 2 to 50 client processes and back, also by kill -9; no write may fail (8 GB of memory)
	@QUORATE_FULL_SCALE=1 $(LONG_TEST) quorate.cluster.scaling-test
memory: deps    # load, kill, restart and serve stores of four times the memory limit: MIB=512 CASES="sled:1000 fjall:8000000"
	@QUORATE_MEMORY_MIB=$(or $(MIB),512) QUORATE_MEMORY_CASES="$(or $(CASES),sled:1000 sled:8000000 fjall:1000 fjall:8000000)" \
	    $(LONG_TEST) quorate.cluster.memory-test
# A fixed, pre-touched heap leaves native memory as the only thing that can change the RSS.
churn: deps    # create and delete queues, atoms and clients, and check that memory stays flat: COUNT=100000
	@JVM_OPTS="-Xms256m -Xmx256m -XX:+AlwaysPreTouch -XX:TieredStopAtLevel=1" lein run -m quorate.churn $(or $(COUNT),100000)
	@QUORATE_CLIENT_CHURN=$(or $(COUNT),100000) cargo test $(WORKSPACE) --test node short_lived_clients
bench-side-by-side bench-publish bench-store bench-partitions:
	@PARTS=$(@:bench-%=%) $(BENCHMARK)
profile: deps    # optional, before `make jar` or `make dist`: record a profile for profile-guided optimization (20 minutes)
	@dev/profile.sh

CRASH = $(call program,crash,crash crash-node)
partitions: PROFILE ?= release
partitions:    # load five nodes, then kill, add and drain one under load and check every key: KEYS=10000000 PARTITIONS=32
	@$(CRASH) partitions $(if $(KEYS),--keys $(KEYS)) $(if $(PARTITIONS),--partitions $(PARTITIONS)) $(if $(SEED),--seed $(SEED))
powercut:    # cut the power of real disks under load (root): CYCLES=100 LEVEL=1 or 2, PARTITIONS=0 SEED=
	@$(CRASH) powercut --cycles $(or $(CYCLES),100) --level $(or $(LEVEL),1) --partitions $(or $(PARTITIONS),0) $(if $(SEED),--seed $(SEED))
fuzz:    # feed malformed input to everything that parses bytes: SECONDS=60 for each parser, SEED=
	@QUORATE_FUZZ_SECONDS=$(or $(SECONDS),60) $(if $(SEED),QUORATE_FUZZ_SEED=$(SEED)) cargo test $(WORKSPACE) \
	  --no-fail-fast --lib --test fuzz -- fuzz --show-output
torture:    # kill, pause, isolate and wipe nodes and split the store, then check the histories: MINUTES=5 SEED= CLIENTS= KEYS= KILLS=percent SPLITS=percent LASTING=bridge,...
	@$(CRASH) torture --minutes $(or $(MINUTES),5) $(if $(SEED),--seed $(SEED)) $(if $(CLIENTS),--clients $(CLIENTS)) \
	    $(if $(KEYS),--keys $(KEYS)) $(if $(KILLS),--kills $(KILLS)) $(if $(SPLITS),--splits $(SPLITS)) \
	    $(if $(LASTING),--lasting $(LASTING))
eio:    # make a node's log, store and snapshots fail with I/O errors (strace): CYCLES=12 SEED=
	@$(CRASH) eio --cycles $(or $(CYCLES),12) $(if $(SEED),--seed $(SEED))
full:    # fill a node's disk and free it again (root): CYCLES=10 SEED=
	@$(CRASH) full --cycles $(or $(CYCLES),10) $(if $(SEED),--seed $(SEED))
soak:    # run three nodes under full load and check that memory and disk stay bounded: MINUTES=10
	@$(CRASH) soak --minutes $(or $(MINUTES),10)
damage:    # damage files of stopped nodes and restart them: ALONE=200 THREE=50 SEED=
	@$(CRASH) damage --alone $(or $(ALONE),200) --among-three $(or $(THREE),50) $(if $(SEED),--seed $(SEED))

sim:    # run simulated clusters, one for each seed, on two threads: SEEDS=1000 FROM=1 PARTITIONS=1 SPLITS=1 OPERATOR=1 QUEUES=1 CLIENTS=1 LIVENESS=1 SPACE=1 UPGRADES=1 PROFILE=long
	@$(call program,simulation,simulation) run --seeds $(or $(SEEDS),1000) --from $(or $(FROM),1) $(if $(PARTITIONS),--partitions) $(if $(SPLITS),--splits) $(if $(OPERATOR),--operator) $(if $(QUEUES),--queues) $(if $(CLIENTS),--clients) $(if $(LIVENESS),--liveness) $(if $(SPACE),--space) $(if $(UPGRADES),--upgrades)
mutants:    # plant known defects and see how soon the simulation finds each: ONLY=number FROM=number SEEDS=2000
	@cargo run --locked --profile $(or $(PROFILE),checks) -p quorate-simulation --features planted -- mutants --seeds $(or $(SEEDS),2000) $(if $(ONLY),--only $(ONLY)) $(if $(FROM),--from $(FROM))
