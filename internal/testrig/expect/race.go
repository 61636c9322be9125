package expect

import (
	"runtime/debug"
	"slices"
)

// RaceFlag returns the go command's -race flag as in the build of this program, so that what a
// test builds finds its packages in the build cache.
func RaceFlag() string {
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		return "-race"
	}
	return "-race=false"
}
