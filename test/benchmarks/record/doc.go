// Package record shows how distributed locks break. Each scenario is written once, and
// played with Interlock and with other libraries on the same servers:
//
//	go test ./record -v -run /redis/late-release          # one, with all that happens
//	go test ./record -v -run /redis/late-release/redsync  # with one library
//	go test ./record -update                              # all, and write README.md
package record
