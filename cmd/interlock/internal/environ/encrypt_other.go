//go:build !linux

package environ

import (
	"errors"
	"os"
)

func memoryFile() (*os.File, string, error) { return nil, "", errors.ErrUnsupported }
