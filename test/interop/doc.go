// Package interop tests Interlock against the lock libraries that teams move from, and the recipes
// of docs/moving-in.md.
package interop
