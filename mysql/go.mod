module github.com/interlock-go/lock/mysql

go 1.27.0

require (
	github.com/go-sql-driver/mysql v1.11.0
	github.com/interlock-go/lock v0.0.0-20270110135930-6a2f9a68694a
)

require (
	filippo.io/edwards25519 v1.2.0 // indirect
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/redis/go-redis/v9 v9.24.1 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
	golang.org/x/text v0.45.0 // indirect
)

replace github.com/interlock-go/lock => ../
