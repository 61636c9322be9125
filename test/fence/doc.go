// Package sqltest tests package fence on real databases. It is a separate module, so that
// the library does not depend on their drivers.
package sqltest
