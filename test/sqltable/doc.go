// Package sqltest tests the SQL table store on real databases. It is a module of its own,
// so that users of package sqltable do not download its drivers.
package sqltest
