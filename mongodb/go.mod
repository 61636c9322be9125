module github.com/interlock-go/lock/mongodb

go 1.26.0

// These are the oldest supported versions: see "Modules and dependencies" in CONTRIBUTING.md.
require (
	github.com/interlock-go/lock v0.0.0-20270108162013-4c69327a7323
	// 2.9.1 fixes CVE-2026-88031. Before 2.10.1, the error for a malformed URL can show a secret.
	go.mongodb.org/mongo-driver/v2 v2.10.1
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/klauspost/compress v1.20.3 // indirect
	github.com/redis/go-redis/v9 v9.23.0 // indirect
	github.com/xdg-go/scram v1.4.0 // indirect
	github.com/xdg-go/stringprep v1.0.4 // indirect
	github.com/youmark/pkcs8 v0.0.0-20240726163527-a2c0da244d78 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/crypto v0.58.0 // indirect
	golang.org/x/sync v0.24.0 // indirect
	golang.org/x/sys v0.49.0 // indirect
	golang.org/x/text v0.43.0 // indirect
)

replace github.com/interlock-go/lock => ../
