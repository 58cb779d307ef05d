package main

import (
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client/manual"
)

// aliases are the released spellings of commands that have been renamed. They keep working, but appear only in the
// reference. The grammar does not know them: expandAlias replaces them before a command line is parsed.
var aliases = []manual.Alias{
	{Old: "access-key delete", New: "access-key remove"},
	{Old: "access-policy delete", New: "access-policy remove"},
	{Old: "access-policy put", New: "access-policy set"},
	{Old: "cluster group add", New: "cluster group create"},
	{Old: "device", New: "nbd"},
	{Old: "devices", New: "client mounts"},
	{Old: "group delete", New: "group remove"},
	{Old: "kit new", New: "kit create"},
	{Old: "kit revoke", New: "kit remove"},
	{Old: "lock free", New: "lock release"},
	{Old: "paired", New: "client"},
	{Old: "paired revoke", New: "client remove"},
	{Old: "share", New: "link"},
	{Old: "share delete", New: "link remove"},
	{Old: "snapshot delete", New: "snapshot remove"},
	{Old: "token delete", New: "token remove"},
	{Old: "user add", New: "user create --person"},
	{Old: "user delete", New: "user remove"},
	{Old: "volume delete", New: "volume remove"},
}

// expandAlias replaces the longest alias at the start of a command line. Flags that come before or between its
// words move behind them.
func expandAlias(args []string) []string {
	var words, flags []string
	out := args
	for i := 0; i < len(args); i++ {
		if a := args[i]; strings.HasPrefix(a, "-") {
			if flags = append(flags, a); takesValue(a) && i+1 < len(args) {
				i++
				flags = append(flags, args[i])
			}
			continue
		}
		words = append(words, args[i])
		typed := slices.IndexFunc(aliases, func(a manual.Alias) bool { return slices.Equal(strings.Fields(a.Old), words) })
		if typed >= 0 {
			out = slices.Concat(strings.Fields(aliases[typed].New), flags, args[i+1:])
		}
		if !slices.ContainsFunc(aliases, func(a manual.Alias) bool { return strings.HasPrefix(a.Old, strings.Join(words, " ")+" ") }) {
			break
		}
	}
	return out
}

// takesValue reports whether the next argument is the value of a flag that stands before the last word of a command.
func takesValue(flag string) bool {
	if slices.Contains([]string{"--", "-h", "--help", "--json", "--version"}, flag) {
		return false
	}
	return len(flag) == len("-o") || strings.HasPrefix(flag, "--") && !strings.Contains(flag, "=")
}
