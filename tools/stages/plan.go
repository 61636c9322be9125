package main

// The tiers. The gate is "make test", the stages of "gate", and the linter.
var (
	testTier = []string{"test", "full"}
	gateTier = []string{"gate", "full"}
	gateOnly = []string{"gate"} // a stage of the full run has the whole of it
)

// fullTier adds the make targets that run a stage too.
func fullTier(targets ...string) []string { return append([]string{"full"}, targets...) }

// Folders.
const (
	mainStores   = "redis redlock etcd zookeeper postgres "
	sqlStores    = "mysql test/sqltable "
	fences       = "fence/... test/fence examples/inventory "
	builtCommand = "cmd/interlock/internal/e2e "
	// programs start processes or servers in nearly all their tests.
	programs = builtCommand + "cmd/interlock storetest/... internal/harness/... test/interop "
	// largeImports take long to compile, with clients such as those of S3, Kubernetes, MongoDB and SQLite.
	largeImports = "cmd/... kubernetes/... lockotel/... mongodb/... s3/... test/config test/reconnect test/urls "
	// suites have scripts of their own.
	suites   = "test/acceptance test/benchmarks/... test/compat test/operations test/soak "
	notQuick = suites + programs + "test/fence test/identity test/sqltable examples/... "
)

// Names of tests.
const (
	long     = "_Long$"
	extra    = "_Extra$"
	suffixed = long + "|" + extra

	// serverChecks are the conformance checks of what the lease layer needs from a server: atomic
	// conditions, its clock, its keys and durability.
	serverChecks = `./(^processes-exclude|theft|loss$|^token|^late-(request|grant)|^lost-|^record-|^break$|^inspect$|^slots$|^readers-share|stale|survive-restart|^names-|^crash-frees$|^renewal-keeps|^watch-reports)`
	// longChecks are those that INTERLOCK_LONG adds or makes stricter. Of others it lengthens the loops.
	longChecks = "together/^(distance-is-no-fault|moved-name-leaves-running-server)$"
	// loadCheck needs 200 writes a second from a server that shares its processors with the client.
	loadCheck = "alone/^many-held-locks$"

	// stall holds 20,000 locks on one store after another.
	stall = "^TestStall_ManyLocksAreKept_Long$"

	// subcommands runs each subcommand on every store.
	subcommands = "^TestSubcommands$"
	// moves keep the processors busy with orders.
	moves = "^TestMove_"
	// spread takes minutes, and runs alone.
	spread = "^TestSpread$"
	// spreadUptime takes 20 minutes, and starts thousands of processes.
	spreadUptime = "^TestSpreadUptime$"
	// Each of these starts every store. Together they overload two processors.
	scenarios = "^TestScenarios$"
	periods   = "^TestOncePer_"
	// These set-ups of the operations matrix have stages of their own.
	tableSetups = "table"
	extraSetups = "^kubernetes|^s3|^mongodb"
	// conditionCells run under conditions, on any set-up.
	conditionCells = "Matrix//@"
)

var longLoops = []string{"INTERLOCK_LONG=1"}

func command(words ...string) []string { return words }

// cells is the pattern for the cells of some set-ups.
func cells(setups string) string { return "Matrix/(" + setups + ")" }

// suite runs tests of the folder test/NAME through scripts/NAME.
func suite(name, run, skip string) step {
	return step{script: command("scripts/"+name, "-run="+run, "-skip="+skip), in: "test/" + name, run: run, skip: skip, extra: true}
}

var plan = []stage{
	{"quick-library", fullTier("quick", "test"), []step{{in: "...", except: notQuick + largeImports, skip: suffixed, mode: short}}},
	{"main-stores", testTier, []step{
		{in: mainStores, run: "^TestConformance$", mode: quickBuild},
		{in: "fence/... storetest", skip: suffixed, mode: quickBuild},
	}},

	{"quick-modules", fullTier("quick"), []step{{in: largeImports, except: notQuick, skip: suffixed, mode: short}}}, // library has them whole
	{"conformance", gateTier, []step{{in: mainStores, run: "^TestConformance$"}}},
	{"fences", gateTier, []step{{in: fences, skip: suffixed}}},
	{"library", gateTier, []step{
		{in: "...", except: suites + programs + mainStores + sqlStores + fences + "test/identity test/sim", skip: suffixed},
	}},
	{"identity", gateTier, []step{{in: "test/identity", skip: long}}}, // alone: it starts dozens of servers
	{"simulators", gateTier, []step{{in: "test/sim", skip: long, mode: noRace}}},
	{"server-checks", gateOnly, []step{
		{in: "...", run: "^TestConformance.*" + extra, subtests: serverChecks, extra: true, serial: true},
		{in: "mongodb/mongofence", run: "^TestWrite_ReplicaSet" + extra, extra: true},
	}},
	{"operations-sample", gateOnly, []step{
		{script: command("scripts/operations", "-skip=Mutants", "-sample")},
	}},
	{"acceptance-sample", gateOnly, []step{
		{script: command("scripts/acceptance", "-run=^Test(Scenarios|Subcommands|Tickets)$/^(redis|postgres)($|-)|^TestEvery|^TestMove_Rolling/short")},
	}},
	{"layers", gateOnly, []step{{in: "internal/harness/testserver", run: "^Test(ImportDirection|Transports_.*)$", mode: noRace}}},
	{"job-cases", gateOnly, []step{{in: "cmd/interlock " + builtCommand, run: "^Test(JobCases|FurtherLock|Arguments)_", mode: noRace}}},
	{"last-release", gateOnly, []step{
		{script: command("scripts/compat", "-run=^Test(API|GoDoc|NestedModules|MixedVersions|OldestVersions_Documented|Command_.*)$", "-skip=./^planted$", "-last", "-sample"), extra: true},
	}},

	{"stores", fullTier(), []step{
		{in: mainStores, skip: suffixed + "|^TestConformance$"},
		{in: sqlStores + programs, skip: suffixed},
	}},
	{"long-stores", fullTier("long"), []step{{in: mainStores + sqlStores, run: long}}},
	{"long-others", fullTier("long"), []step{
		{in: "...", except: suites + mainStores + sqlStores + "test/sim", run: long},
		{in: "test/sim", run: long, mode: noRace},
		{in: "test/soak", skip: "^TestStorm_Long$|" + stall},
	}},
	{"stall", fullTier(), []step{{in: "test/soak", run: stall, mode: noRace}}},
	{"long-checks", fullTier(), []step{
		{in: "...", except: "conformance memory file", run: "^TestConformance", subtests: longChecks, env: longLoops, extra: true},
		{in: "memory redis " + builtCommand, run: "^Test(Conformance|Run_Endings)$", env: longLoops, mode: noRace},
	}},
	{"extra", fullTier(), []step{
		{in: "...", run: extra, skip: "^TestConformance/" + loadCheck, env: []string{"INTERLOCK_OLD_SERVERS=1"}, extra: true, serial: true},
	}},
	{"extra-load", fullTier("extra"), []step{
		{in: "...", run: "^TestConformance.*" + extra, subtests: loadCheck, extra: true, serial: true, mode: noRace},
	}},
	{"new-seeds", fullTier("long"), []step{
		{in: "test/sim", run: "Simulator$|^TestWorlds$", env: []string{"INTERLOCK_SIM=20s"}, mode: noRace},
		{in: "test/sim", skip: long + "|FindsPlantedFlaws", env: []string{"INTERLOCK_SIM=10s"}},
	}},
	{"fuzz", fullTier(), []step{{in: "...", run: "^Fuzz", mode: fuzz}}},
	{"acceptance", fullTier(), []step{suite("acceptance", "", scenarios+"|"+periods+"|"+subcommands+"|"+moves+"|"+spread+"|"+spreadUptime)}},
	{"scenarios", fullTier(), []step{suite("acceptance", scenarios, "")}},
	{"periods", fullTier(), []step{suite("acceptance", periods, "")}},
	{"moves", fullTier(), []step{suite("acceptance", moves, "")}},
	{"spread", fullTier(), []step{suite("acceptance", spread, "")}},
	{"spread-uptime", fullTier(), []step{
		{script: command("scripts/acceptance", "-race=false", "-timeout=45m", "-run="+spreadUptime, "-uptime"), in: "test/acceptance", run: spreadUptime},
	}},
	{"subcommands", fullTier(), []step{suite("acceptance", subcommands, "")}},
	{"operations", fullTier(), []step{suite("operations", "", cells(tableSetups+"|"+extraSetups)+"|"+conditionCells)}},
	{"operations-tables", fullTier(), []step{{script: command("scripts/operations", "-run="+cells(tableSetups), "-skip="+conditionCells)}}},
	{"operations-extra", fullTier(), []step{{script: command("scripts/operations", "-run="+cells(extraSetups), "-skip="+conditionCells)}}},
	{"operations-conditions", fullTier(), []step{{script: command("scripts/operations", "-run="+conditionCells)}}},
	{"soak", fullTier(), []step{{
		script: command("scripts/soak", "file+redis+redlock+redlock-fenced", "etcd+zookeeper+postgres+mysql", "pgbouncer+etcd-cluster+zookeeper-cluster",
			"postgres-table+mariadb-table+sqlite-table", "kubernetes+mysql-table", "s3+mongodb", "s3-minio+mongodb-standalone"),
		env: []string{"FOR=1m"}, in: "test/soak", run: "^TestStorm_Long$",
	}}},
	{"record", fullTier(), []step{{in: "test/benchmarks/record"}}},
	{"benchmarks", fullTier(), []step{ // each once: it must work
		{in: "test/benchmarks"},
		{script: command("scripts/bench", "-race", "-vet=off", "-short", "-benchtime=1x"), in: "...", run: "^Benchmark", benchmarks: true, extra: true},
	}},
	{"containers", fullTier(), []step{{script: command("scripts/container-stage")}}},
	{"oldest", fullTier(), []step{{script: command("scripts/oldest"), in: "postgres mysql", run: "^TestConformance_Table$", tag: "oldest"}}},
	{"cross-build", fullTier(), []step{{script: command("scripts/cross-build")}}},
	{"lint", fullTier(), []step{{script: command("scripts/lint")}}},
	{"compat", fullTier(), []step{{script: command("scripts/compat"), in: "test/compat", tag: "compat", extra: true}}},
}
