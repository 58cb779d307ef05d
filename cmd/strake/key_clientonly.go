//go:build !(linux || darwin) || clientonly

package main

import (
	"os"
	"path/filepath"
)

// generatedPassword returns the file with the password that the server keeps in a data directory, or "". This build cannot
// open a keyring, which it would need to choose between the file and its copy.
func generatedPassword(data string) string {
	file := filepath.Join(data, "password")
	if _, err := os.Stat(file); err != nil {
		return ""
	}
	return file
}
