module github.com/interlock-go/lock/mysql

go 1.26.0

// These are the oldest supported versions: see "Modules and dependencies" in CONTRIBUTING.md.
require (
	// 1.10.2 fixes GHSA-9qjq-77h9-895w and GHSA-4v5x-9mc8-gr98.
	github.com/go-sql-driver/mysql v1.10.2
	github.com/interlock-go/lock v0.0.0-20270108162013-4c69327a7323
)

require (
	filippo.io/edwards25519 v1.2.0 // indirect
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/redis/go-redis/v9 v9.23.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/sys v0.49.0 // indirect
	golang.org/x/text v0.43.0 // indirect
)

replace github.com/interlock-go/lock => ../
