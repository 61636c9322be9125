// Package interop tests Interlock against the lock libraries that teams move from, and the recipes
// of docs/moving-in.md. It is a module of its own so that the library does not depend on them.
package interop
