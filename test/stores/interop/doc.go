// Package interop tests Interlock against the lock libraries that teams move from, the recipes
// of docs/moving-in.md, and the hooks by which clients are traced.
package interop
