//go:build !linux

package main

import (
	"errors"
	"os"
)

func hasGuardAncestor() bool { return false }

func memoryFile() (*os.File, string, error) { return nil, "", errors.ErrUnsupported }
