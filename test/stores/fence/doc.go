// Package sqltest tests package fence on real databases.
package sqltest
