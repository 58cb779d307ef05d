package keyring

import "github.com/strakefs/strake/internal/core/ditto"

// Twice describes a wrapped keyring that is kept twice. The higher generation decides.
func Twice(s ditto.Store, name string) ditto.File {
	return ditto.File{Store: s, Name: name, Valid: ditto.ParsedBy(Generation), Newer: func(second, first []byte) bool {
		a, _ := Generation(first) // both are valid
		b, _ := Generation(second)
		return b > a
	}}
}
