// Package samerelease lets the root module require this one: see its package of the same name.
package samerelease
