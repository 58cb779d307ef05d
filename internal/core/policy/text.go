package policy

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// Bounds of what Validate accepts.
const (
	MinChunk = 4 << 10  // bytes in the smallest average or fixed chunk
	MaxChunk = 16 << 20 // bytes in the largest chunk
)

// TrashOff is the Trash of a policy that keeps no deleted files.
const TrashOff time.Duration = -1

// key is one key of the text form.
type key struct {
	name  string
	allow string // describes the valid values, for messages
	get   func(*Policy) string
	set   func(*Policy, string) bool // false: not a value of this key
	clear func(*Policy)
}

// keys are the keys of the text form, in the order of printing.
var keys = []key{
	{"copies", copiesAllow,
		func(p *Policy) string { return formatCopies(p.Copies) },
		func(p *Policy, v string) (ok bool) { p.Copies, ok = parseCopies(v); return ok },
		func(p *Policy) { p.Copies = nil }},
	{"compression", "auto, none, s2 or zstd-1 to zstd-19",
		func(p *Policy) string { return string(p.Compression) },
		func(p *Policy, v string) bool { p.Compression = Compression(v); return p.Compression.valid() },
		func(p *Policy) { p.Compression = "" }},
	{"chunking", "cdc, cdc:MIN/AVG/MAX as in cdc:64K/256K/1M (512 ≤ MIN < AVG < MAX ≤ 16M, AVG ≥ 4K), or fixed:BYTES (4K to 16M, a multiple of 512)",
		func(p *Policy) string { return p.Chunking.String() },
		func(p *Policy, v string) (ok bool) { p.Chunking, ok = parseChunking(v); return ok },
		func(p *Policy) { p.Chunking = Chunking{} }},
	{"ack", "async, local, quorum or remote",
		func(p *Policy) string { return string(p.Ack) },
		func(p *Policy, v string) bool { p.Ack = Ack(v); return p.Ack.valid() },
		func(p *Policy) { p.Ack = "" }},
	{"trash", "a time such as 90m, 24h or 7d, or off",
		func(p *Policy) string { return formatTrash(p.Trash) },
		func(p *Policy, v string) (ok bool) { p.Trash, ok = parseTrash(v); return ok },
		func(p *Policy) { p.Trash = 0 }},
	{"atime", "relatime, strictatime or noatime",
		func(p *Policy) string { return string(p.Atime) },
		func(p *Policy, v string) bool { p.Atime = Atime(v); return p.Atime.valid() },
		func(p *Policy) { p.Atime = "" }},
	{"retention", "off, or MODE:PERIOD or MODE:PERIOD:GRACE with MODE governance or compliance and times such as 90m, 24h or 365d",
		func(p *Policy) string { return p.Retention.String() },
		func(p *Policy, v string) (ok bool) { p.Retention, ok = parseRetention(v); return ok },
		func(p *Policy) { p.Retention = Retention{} }},
}

// Keys are the keys of the text form in the order of printing.
func Keys() []string {
	names := make([]string, len(keys))
	for i := range keys {
		names[i] = keys[i].name
	}
	return names
}

// Parse reads the text form: key=value pairs in any order, parted by white
// space; a key that is absent stays zero, so that it is inherited. Letter case does not matter. Sizes and times
// are as package units reads them. The error is fsapi.Invalid and names the key and
// the allowed values.
func Parse(text string) (Policy, error) {
	var p Policy
	seen := make(map[string]bool, len(keys))
	for _, pair := range pairs(text) {
		name, value, ok := strings.Cut(pair, "=")
		if !ok {
			return Policy{}, fsapi.Errorf(fsapi.Invalid, "%q is not key=value; keys are %s", pair, strings.Join(Keys(), ", "))
		}
		k, err := find(name)
		if err != nil {
			return Policy{}, err
		}
		if seen[name] {
			return Policy{}, fsapi.Errorf(fsapi.Invalid, "%s is given twice", name)
		}
		seen[name] = true
		if !k.set(&p, lowerValue(value)) {
			return Policy{}, k.refuse(value)
		}
	}
	return p, nil
}

// pairs splits a text at the white space between its pairs, and puts their keys in lower case. Space within a pair is
// dropped, as in "trash = 30 days" and "copies=hot:2, cold:1".
func pairs(text string) []string {
	var groups [][]string
	last := ""
	for field := range strings.FieldsSeq(text) {
		if n := len(groups); n > 0 && continues(last, field) {
			groups[n-1] = append(groups[n-1], field)
		} else {
			groups = append(groups, []string{field})
		}
		last = field
	}
	list := make([]string, len(groups))
	for i, group := range groups {
		list[i] = strings.Join(group, "")
		if name, value, ok := strings.Cut(list[i], "="); ok {
			if i < len(groups)-1 && len(value) > 1 {
				value = strings.TrimSuffix(value, ",")
			}
			list[i] = strings.ToLower(name) + "=" + value
		}
	}
	return list
}

// continues reports whether field belongs to the same pair as the field before it.
func continues(before, field string) bool {
	const marks, digits = "=,:+", "0123456789"
	end, start := before[len(before)-1:], field[:1]
	name, _, _ := strings.Cut(strings.ToLower(field), "=")
	switch {
	case name == allKeys || slices.Contains(Keys(), name):
		return false
	case strings.Contains(marks, end) || strings.Contains(marks, start):
		return true
	case strings.Contains(digits, end):
		return units.IsUnit(name[:strings.IndexAny(name+",", marks+"/")])
	}
	return strings.Contains(digits, start) // as in "1d 12h"
}

// lowerValue puts a value in lower case, except for an M after a digit, which units.ParseTime may find ambiguous.
func lowerValue(value string) string {
	var previous rune
	return strings.Map(func(r rune) rune {
		if r != 'M' || !unicode.IsDigit(previous) {
			r = unicode.ToLower(r)
		}
		previous = r
		return r
	}, value)
}

func find(name string) (*key, error) {
	i := slices.IndexFunc(keys, func(k key) bool { return k.name == name })
	if i < 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "unknown key %q; keys are %s", name, strings.Join(Keys(), ", "))
	}
	return &keys[i], nil
}

func (k *key) refuse(value string) error {
	for _, text := range k.times(lowerValue(value)) {
		_, err := units.ParseTime(text)
		if e, ok := errors.AsType[*units.Error](err); ok && e.Hint != "" {
			return fsapi.Errorf(fsapi.Invalid, "%s=%s is not possible (%s): want %s", k.name, value, e.Hint, k.allow)
		}
	}
	return fsapi.Errorf(fsapi.Invalid, "%s=%s is not possible: want %s", k.name, value, k.allow)
}

// times returns the parts of a value that may be durations.
func (k *key) times(value string) []string {
	if k.name == "trash" || k.name == "retention" {
		return strings.Split(value, ":")
	}
	return strings.Split(value, "evictable=")[1:]
}

// String is the text form, with the keys that are set in the order of Keys.
// Parse gives the same Policy back if it is valid, except that any negative
// Trash comes back as TrashOff.
func (p Policy) String() string {
	var b strings.Builder
	for i := range keys {
		v := keys[i].get(&p)
		if v == "" {
			continue
		}
		if b.Len() > 0 {
			b.WriteByte(' ')
		}
		b.WriteString(keys[i].name + "=" + v)
	}
	return b.String()
}

// Validate checks the fields that are set. The error is fsapi.Invalid and
// names the key and the allowed values.
func (p Policy) Validate() error {
	for i := range keys {
		k := &keys[i]
		v := k.get(&p)
		if v == "" {
			continue
		}
		if !k.set(new(Policy), v) {
			return k.refuse(v)
		}
	}
	return nil
}

// Equal reports whether p and q have the same text form.
func (p Policy) Equal(q Policy) bool { return p.String() == q.String() }

// MarshalText is the text form; encoding/json makes it a string. The error is
// Validate's.
func (p Policy) MarshalText() ([]byte, error) {
	if err := p.Validate(); err != nil {
		return nil, err
	}
	return []byte(p.String()), nil
}

// UnmarshalText is Parse.
func (p *Policy) UnmarshalText(text []byte) error {
	q, err := Parse(string(text))
	if err == nil {
		*p = q
	}
	return err
}

// ValidTier reports whether tier is hot, warm or cold.
func ValidTier(tier string) bool { return fsapi.TierRank(tier) >= 0 }

// Level is the compressor's name ("auto", "none", "s2", "zstd") and for zstd
// its level, 1 to 19. ok is false where c is none of the allowed values.
func (c Compression) Level() (name string, level int, ok bool) {
	name, num, found := strings.Cut(string(c), "-")
	if !found {
		return name, 0, name == "auto" || name == "none" || name == "s2"
	}
	level, err := atoi(num)
	return name, level, err == nil && name == "zstd" && level >= 1 && level <= 19
}

func (c Compression) valid() bool {
	_, _, ok := c.Level()
	return ok
}

func (a Ack) valid() bool {
	return a == AckAsync || a == AckLocal || a == AckQuorum || a == AckRemote
}

func (a Atime) valid() bool { return a == Relatime || a == StrictAtime || a == NoAtime }

// String is the text form, "" for the zero Chunking.
func (c Chunking) String() string {
	switch {
	case c == Chunking{}:
		return ""
	case c.Fixed != 0 && c.Min|c.Avg|c.Max == 0:
		return "fixed:" + formatSize(c.Fixed)
	case c.Fixed != 0: // both: no text form, and Validate refuses it
		return "fixed:" + formatSize(c.Fixed) + "+" + formatCDC(c)
	}
	return formatCDC(c)
}

func formatCDC(c Chunking) string {
	return "cdc:" + formatSize(c.Min) + "/" + formatSize(c.Avg) + "/" + formatSize(c.Max)
}

func parseChunking(v string) (Chunking, bool) {
	kind, arg, has := strings.Cut(v, ":")
	switch {
	case kind == "cdc" && !has:
		return Default().Chunking, true
	case kind == "cdc":
		return parseCDC(arg)
	case kind == "fixed":
		n, ok := parseSize(arg)
		return Chunking{Fixed: n}, ok && n >= MinChunk && n <= MaxChunk && n%512 == 0
	}
	return Chunking{}, false
}

func parseCDC(arg string) (Chunking, bool) {
	parts := strings.Split(arg, "/")
	if len(parts) != 3 {
		return Chunking{}, false
	}
	var n [3]int
	for i, part := range parts {
		var ok bool
		if n[i], ok = parseSize(part); !ok {
			return Chunking{}, false
		}
	}
	c := Chunking{Min: n[0], Avg: n[1], Max: n[2]}
	return c, c.Min >= 512 && c.Avg >= MinChunk && c.Min < c.Avg && c.Avg < c.Max && c.Max <= MaxChunk
}

func formatSize(n int) string {
	switch {
	case n != 0 && n%(1<<20) == 0:
		return strconv.Itoa(n>>20) + "M"
	case n != 0 && n%(1<<10) == 0:
		return strconv.Itoa(n>>10) + "K"
	}
	return strconv.Itoa(n)
}

func parseSize(s string) (int, bool) {
	n, err := units.ParseSize(s)
	return int(n), err == nil && n <= MaxChunk
}

// atoi reads plain decimal digits, so that a value has one spelling.
func atoi(s string) (int, error) {
	n, err := strconv.ParseUint(s, 10, 31)
	if err == nil && strconv.FormatUint(n, 10) != s {
		return 0, strconv.ErrSyntax
	}
	return int(n), err
}

const day = units.Day

func formatTrash(d time.Duration) string {
	switch {
	case d == 0:
		return ""
	case d < 0:
		return "off"
	}
	return units.FormatTime(d)
}

// ParseSpan parses a positive duration such as 90m, 24h or 7d. Its errors are fsapi.Invalid.
func ParseSpan(v string) (time.Duration, error) {
	d, err := units.ParseTime(v)
	if err == nil && d == 0 {
		err = fsapi.Errorf(fsapi.Invalid, "%q is not a positive duration: want one such as 90m, 24h or 7d", v)
	}
	return d, err
}

func parseTrash(v string) (time.Duration, bool) {
	if v == "off" {
		return TrashOff, true
	}
	return parseTime(v)
}

// parseTime reads a positive time such as 90m, 24h, 7d or 1d12h.
func parseTime(v string) (time.Duration, bool) {
	d, err := units.ParseTime(v)
	return d, err == nil && d > 0
}
