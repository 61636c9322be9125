// Package bridge passes private functions of package lock to package optional, its only reader.
package bridge

// Private is set when package lock is initialized. Its methods use the types of that package, which
// imports this one, so package optional declares them.
var Private any
