// Package urls tests the stores with the URLs of other clients, and with servers that imitate Redis.
package urls
