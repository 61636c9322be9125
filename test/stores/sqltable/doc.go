// Package sqltest tests the SQL table store on real databases.
package sqltest
