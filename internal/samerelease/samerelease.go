//go:build tidy

// Package samerelease keeps the other published modules in the root module's go.mod. They use the
// root's internal packages, which may change in any release. Because the root requires them, "go get"
// of the root alone raises those that a program uses. It downloads none of the others.
//
// Only "go mod tidy" reads this file, which does not compile: it imports internal packages. Those
// are empty, so that their modules' dependencies stay out of the root's go.mod.
package samerelease

import (
	_ "github.com/interlock-go/lock/cmd/interlock/internal/samerelease"
	_ "github.com/interlock-go/lock/internal/harness/torture/internal/samerelease"
	_ "github.com/interlock-go/lock/kubernetes/internal/samerelease"
	_ "github.com/interlock-go/lock/lockotel/internal/samerelease"
	_ "github.com/interlock-go/lock/mongodb/internal/samerelease"
	_ "github.com/interlock-go/lock/mysql/internal/samerelease"
	_ "github.com/interlock-go/lock/s3/internal/samerelease"
	_ "github.com/interlock-go/lock/storetest/internal/samerelease"
	_ "github.com/interlock-go/lock/zookeeper/kerberos/internal/samerelease"
)
