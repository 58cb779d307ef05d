// Package shell spells the commands that Strake prints for people to run.
//
// It owns: quoting for a POSIX shell, and keeping a name from being read as a flag. It must not know any command.
package shell

import (
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/inert"
)

const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-,:=@%+"

// Quote makes s one word of a command. Control characters and invalid UTF-8 are written as in $'two\nlines'.
func Quote(s string) string {
	switch {
	case s != "" && strings.Trim(s, plain) == "":
		return s
	case inert.Line(s) != s:
		return inert.Name(s)
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// QuoteInline is Quote for a command that stands in single quotes itself.
func QuoteInline(s string) string {
	if quoted := Quote(s); quoted == s || quoted[0] == '$' {
		return quoted
	}
	// An interactive shell expands ! in double quotes, and keeps a backslash before it.
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`", "!", `"\!"`).Replace(s) + `"`
}

// Command formats a command line whose words are separated by spaces, with its arguments before its flags. Each word
// with verbs is quoted; verbs have no indexes. A flag whose value is empty is left out. A value that begins with a
// dash is joined to its flag, and such an argument is moved behind "--".
func Command(format string, args ...any) string { return spell(Quote, format, args) }

// Inline is Command in single quotes, as it stands in a sentence.
func Inline(format string, args ...any) string { return "'" + spell(QuoteInline, format, args) + "'" }

func spell(quote func(string) string, format string, args []any) string {
	var command, operands, flags []string
	needsSeparator := false
	for word := range strings.FieldsSeq(format) {
		verbs := strings.Count(word, "%")
		if verbs == 0 {
			switch {
			case len(flags) > 0 || word[0] == '-':
				flags = append(flags, word)
			case len(operands) > 0:
				operands = append(operands, word)
			default:
				command = append(command, word)
			}
			continue
		}
		value := fmt.Sprintf(word, args[:verbs]...)
		args = args[verbs:]
		switch dashed, last := strings.HasPrefix(value, "-"), len(flags)-1; {
		case last < 0:
			operands, needsSeparator = append(operands, quote(value)), needsSeparator || dashed
		case value == "":
			flags = flags[:last]
		case dashed:
			flags[last] += "=" + quote(value)
		default:
			flags = append(flags, quote(value))
		}
	}
	if needsSeparator {
		return strings.Join(slices.Concat(command, flags, []string{"--"}, operands), " ")
	}
	return strings.Join(slices.Concat(command, operands, flags), " ")
}
