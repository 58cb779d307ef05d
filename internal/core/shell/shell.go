// Package shell spells the commands that Strake prints for people to run.
//
// It owns: quoting for a POSIX shell. It must not know any command.
package shell

import "strings"

// Quote makes s one word of a command.
func Quote(s string) string {
	if s != "" && strings.Trim(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-,:=@%+") == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
