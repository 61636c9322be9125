//go:build !nokubernetes

package main

import _ "github.com/interlock-go/lock/kubernetes"
