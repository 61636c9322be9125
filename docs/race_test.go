//go:build race

package docs

func init() { raceFlag = "-race" }
