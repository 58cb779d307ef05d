package config

import (
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/units"
)

// section is one table of the file.
type section struct {
	key, doc string
	list     bool // [[key]]
	typ      reflect.Type
	val      reflect.Value // the defaults; invalid for a list
}

// sections returns the tables in the order of Config, each followed by its nested tables.
func sections() []section { return sectionsIn("", reflect.ValueOf(Default())) }

func sectionsIn(prefix string, v reflect.Value) (list []section) {
	for i := range v.NumField() {
		f := v.Type().Field(i)
		if f.Tag.Get("toml") == "" || prefix != "" && !isTable(f.Type) {
			continue // not a key, or a plain key of the enclosing table
		}
		s := section{key: prefix + f.Tag.Get("toml"), doc: f.Tag.Get("doc"), typ: f.Type, val: v.Field(i)}
		if f.Type.Kind() == reflect.Slice {
			s.list, s.typ, s.val = true, f.Type.Elem(), reflect.Value{}
		}
		list = append(list, s)
		if !s.list {
			list = append(list, sectionsIn(s.key+".", s.val)...)
		}
	}
	return list
}

// isTable reports whether a key of this type is a table, or a list of tables.
func isTable(t reflect.Type) bool {
	return t.Kind() == reflect.Struct || t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Struct
}

// Reference generates docs/reference/config.md: every key with its default and meaning.
func Reference() string {
	var b strings.Builder
	b.WriteString(`<!-- made by "make docs" from internal/core/config: do not edit -->

# Configuration

` + "`strake serve --config FILE`" + ` reads a TOML file. Every key has a default, so you need only
those that you change. Check the file before you restart:

` + "```sh\nstrake config check FILE\n```" + `

It names every mistake with its line, unknown keys included. Flags of the command line win over
the file. The file may be in UTF-8 or UTF-16, with any line ends.

The keys of ` + strings.ReplaceAll(sharedSections, " ", ", ") + ` can also be
[shared settings](../guides/monitoring.md): ` + "`strake config set`" + ` changes them on all nodes, without a restart. A node's file wins over them.

## How to write sizes and times

This holds for the file, and for flags, policies and REST, too. You can type back whatever Strake prints.

| value | is written as |
|---|---|
` + valueSyntax + `
Only in the file:

| value | is written as |
|---|---|
| home directory | ` + "`~/`" + ` at the start |
| environment variable | ` + "`${NAME}`" + ` in any string; ` + "`${NAME:-TEXT}`" + ` for TEXT if it is not set |
| dollar sign | ` + "`$$`" + ` |
`)
	for _, s := range sections() {
		s.write(&b)
	}
	return b.String()
}

// page matches the path of a page of the manual.
var page = regexp.MustCompile(`docs/([a-z]+/([a-z0-9-]+\.md))`)

// linked makes links of the pages that a text names.
func linked(text string) string { return page.ReplaceAllString(text, "[$2](../$1)") }

func (s section) write(b *strings.Builder) {
	name := "[" + s.key + "]"
	if s.list {
		name = "[" + name + "]"
	}
	fmt.Fprintf(b, "\n## `%s`\n\n%s\n\n| key | default | meaning |\n|---|---|---|\n", name, linked(s.doc))
	for i := range s.typ.NumField() {
		f := s.typ.Field(i)
		if isTable(f.Type) {
			continue // it follows
		}
		fmt.Fprintf(b, "| `%s` | %s | %s |\n", f.Tag.Get("toml"), s.defaultText(i), linked(f.Tag.Get("doc")))
	}
}

// defaultText formats the default of a section's i-th field as TOML in a Markdown code span.
func (s section) defaultText(i int) string {
	if s.list {
		if d := s.typ.Field(i).Tag.Get("default"); d != "" {
			return "`\"" + d + "\"`"
		}
		return ""
	}
	switch v := s.val.Field(i).Interface().(type) {
	case string:
		return fmt.Sprintf("`%q`", v)
	case Size:
		return fmt.Sprintf("`\"%v\"`", v)
	case time.Duration:
		return "`\"" + units.FormatTime(v) + "\"`"
	default:
		return fmt.Sprintf("`%v`", v)
	}
}

// valueSyntax is the part of the reference that says how values are written.
const valueSyntax = "| size | `512`, `64k`, `16 MB`, `1.5GiB`, `1,5 GB`. K, M, G, T, P and E are powers of 1024, with or without `B` or `iB`. `1,500 GB` is refused as ambiguous |\n" +
	"| rate | bytes: `50MB`, `50 MB/s`, `50MBps`. Bits, in powers of 1000: `100 Mbit/s`, `100Mbps`. Strake prints bytes |\n" +
	"| time | `90m`, `1,5h`, `1D12H`, `30 days`, `2w`, `1y` (365 days). Months are refused, because they differ in length, and so is `1M`, which may be a minute or a month |\n" +
	"| moment | `2027-01-31`, `2027-01-31 15:04` (local time), or `2027-01-31T15:04:00Z` |\n" +
	"| fraction | `0.05`, `0,05`, `5%` |\n" +
	"| switch | `true`, `yes`, `on`; `false`, `no`, `off` |\n" +
	"| storage policy | `copies=hot:2,cold:1 trash=30d`, in any letter case. `copies=2+1` means `copies=hot:2+1` |\n" +
	"| endpoint | `s3.example.org:9000` means `https://s3.example.org:9000`. Only a Strake server and an emulator of `gs://` default to `http://` |\n" +
	"| name | letters of any script, with accents in either Unicode normal form. Nodes, S3 buckets and Docker volumes need ASCII names |\n\n" +
	"Some valid values are probably slips:\n\n" +
	"| value | means | write instead |\n" +
	"|---|---|---|\n" +
	"| a size or rate below 65536 without a unit, such as `50` | 50 bytes | `50GB` or `50B` |\n" +
	"| a rate of `100Mb/s` or `100mb` | 100 MiB per second | `100MB/s` or `100Mbit/s` |\n" +
	"| `1.500 GB` | 1.5 GiB | `1500 GB` or `1.5 GB` |\n\n" +
	"On a terminal, a command asks before it uses one. A script, `strake config check` and a starting server print a warning and go on. The console refuses them.\n"
