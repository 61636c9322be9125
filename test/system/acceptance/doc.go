// Package acceptance tests Interlock as its users meet it: through the public API and the
// built command, with default options, on servers with stock settings, and with only the
// rights that each store's page lists. Rights, URL parameters and shell recipes are read
// from the documentation.
//
// Run it with scripts/acceptance. INTERLOCK_COMMAND names a built command to test;
// without it the suite builds one.
package acceptance
