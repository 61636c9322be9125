package sqltest

// The driver "sqlite3" takes a minute to compile, and only TestConformanceSQLite_Long uses it.
import _ "github.com/mattn/go-sqlite3"
