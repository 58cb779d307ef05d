package keyring

import "github.com/strakefs/strake/internal/core/ditto"

// Twice describes a keyring file that package ditto stores in two copies. The higher generation wins.
func Twice(s ditto.Store, name string) ditto.File {
	return ditto.File{Store: s, Name: name, Valid: ditto.ParsedBy(Generation), Newer: func(second, first []byte) bool {
		a, _ := Generation(first) // both are valid
		b, _ := Generation(second)
		return b > a
	}}
}
