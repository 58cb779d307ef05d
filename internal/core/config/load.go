package config

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os/user"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
	"github.com/strakefs/strake/internal/core/units"
)

// Load reads a file over the defaults and validates the result. An empty path yields the defaults. getenv is
// usually os.Getenv.
func Load(path string, getenv func(string) string) (Config, error) {
	return LoadWithEngine(path, getenv, "", "")
}

// LoadWithEngine is Load for a command whose flags give engine.kind and engine.url; an empty kind leaves both to the
// file. The file's other keys of [engine] are checked against that kind.
func LoadWithEngine(path string, getenv func(string) string, kind, url string) (Config, error) {
	setEngine := func(c *Config) *Config {
		if kind != "" {
			c.Engine.Kind, c.Engine.URL = kind, url
		}
		return c
	}
	if path == "" {
		return *setEngine(new(Default())), nil
	}
	text, err := readFile(path)
	if err != nil {
		return Default(), err
	}
	c, err := parse(text, getenv, func(c *Config) []error { return setEngine(c).problems() })
	c.File = path
	for i := range c.Warnings {
		c.Warnings[i].File = path
	}
	return c, inFile(path, err)
}

func readFile(path string) ([]byte, error) {
	text, err := textfile.Read(path)
	kind := fsapi.IO
	if errors.Is(err, fs.ErrNotExist) {
		kind = fsapi.NotExist
	}
	return text, fsapi.Wrap(kind, err, "read the configuration")
}

// inFile names the file in the Problems of err.
func inFile(path string, err error) error {
	if ps, ok := errors.AsType[Problems](err); ok {
		for i := range ps {
			ps[i].File = path
		}
	}
	return err
}

// Parse reads a file's text over the defaults and validates the result. In
// strings, ${NAME} is replaced with the environment variable, which must not
// be empty, ${NAME:-TEXT} with TEXT where it is empty, and $$ with a dollar
// sign; a leading ~/ is the home directory. The text may be saved in any way that
// textfile reads. An error is of type Problems and names lines and keys.
func Parse(text []byte, getenv func(string) string) (Config, error) {
	return parse(text, getenv, (*Config).problems)
}

// parse is Parse with the validation that check does.
func parse(text []byte, getenv func(string) string, check func(*Config) []error) (Config, error) {
	c := Default()
	text = textfile.Decode(text)
	if !bytes.Contains(text, []byte("\n")) { // lines of old Macs
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
	doc, err := decode(text)
	if err != nil {
		return c, err
	}
	s := setter{getenv: getenv}
	s.table("", "", reflect.ValueOf(&c).Elem(), doc)
	if c.Origins = s.given; len(s.errs) == 0 {
		s.errs = check(&c)
	}
	l := linesOf(text, doc)
	c.Warnings, _ = errors.AsType[Problems](l.problems(s.warnings))
	return c, l.problems(s.errs)
}

// decode reads TOML.
func decode(text []byte) (doc map[string]any, err error) {
	for i, line := range bytes.Split(text, []byte("\n")) {
		if !utf8.Valid(line) {
			return nil, Problems{{Line: i + 1, Message: "this is not UTF-8: save the file in that encoding"}}
		}
	}
	err = toml.Unmarshal(text, &doc)
	var de *toml.DecodeError
	switch {
	case errors.As(err, &de):
		row, col := de.Position()
		p := Problem{Line: row, Column: col, Message: err.Error()}
		line := bytes.Split(text, []byte("\n"))[max(0, row-1)]
		for at := max(col-1, 0); at < len(line); at++ { // the parser's message names only the first byte of a character
			if misread := fmt.Sprintf("%#U", line[at]); line[at] >= utf8.RuneSelf && strings.Contains(p.Message, misread) {
				p.Message = strings.Replace(p.Message, misread, textfile.NameNonASCII(line, at), 1)
				break
			}
		}
		if name := textfile.NameNonASCII(line, col-1); !strings.Contains(p.Message, name) {
			p.Message += ", at " + name
		}
		p.Column = utf8.RuneCount(line[:min(max(col-1, 0), len(line))]) + 1
		switch {
		case bytes.ContainsAny(line, "“”„‘’«»"):
			p.Message += ": write straight quotes, \", where this line has others"
		case bytes.ContainsAny(line, "\u00a0\u2007\u202f"):
			p.Message += ": this line has a no-break space, as text from web pages does: type it again"
		}
		return nil, Problems{p}
	case err != nil:
		return nil, Problems{{Message: err.Error()}}
	}
	return doc, nil
}

// setter puts a decoded document into a struct.
type setter struct {
	getenv   func(string) string // nil: nothing is expanded
	errs     []error             // rejected values
	warnings []error             // accepted values that are probably mistakes
	given    map[string]Origin   // the keys that were set; a list of tables is one
}

// table sets the fields of v from a TOML table. prefix is the table's name with a dot, as in "drive.". at also
// has its index in a list, as in "drive[0].".
func (s *setter) table(prefix, at string, v reflect.Value, doc map[string]any) {
	keys := slices.Sorted(maps.Keys(doc)) // the errors are the same every time
	for _, k := range keys {
		f, ok := fieldOf(v, k)
		err := unknownKeyError(prefix, k, v.Type())
		if ok {
			err = s.value(prefix+k, at+k, f, doc[k])
		}
		if ok && at == prefix && f.Kind() != reflect.Struct {
			if s.given == nil {
				s.given = map[string]Origin{}
			}
			s.given[prefix+k] = FromFile
		}
		if err != nil {
			s.errs = append(s.errs, &keyError{at + k, err})
		}
	}
}

func fieldOf(v reflect.Value, key string) (reflect.Value, bool) {
	for i := range v.NumField() {
		if tag := v.Type().Field(i).Tag.Get("toml"); tag == key && tag != "" {
			return v.Field(i), true
		}
	}
	return reflect.Value{}, false
}

func (s *setter) value(key, at string, v reflect.Value, raw any) error {
	switch v.Kind() {
	case reflect.Struct:
		doc, ok := raw.(map[string]any)
		if !ok {
			return refuse(key, "is a table: write [%s] and its keys below", key)
		}
		s.table(key+".", at+".", v, doc)
		return nil
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.String {
			return s.strings(key, v, raw)
		}
		return s.list(key, v, raw)
	}
	text, isText := raw.(string)
	if isText {
		var err error
		if text, err = s.expand(key, text); err != nil {
			return err
		}
		raw = text
	}
	if d := warningFor(key, v.Type(), raw); d != "" {
		s.warnings = append(s.warnings, &keyError{at, errors.New(key + ": " + d)})
	}
	if isText {
		return setText(key, v, text)
	}
	return setPlain(key, v, raw)
}

// strings sets an array of strings.
func (s *setter) strings(key string, v reflect.Value, raw any) error {
	list, ok := raw.([]any)
	if !ok {
		return refuse(key, "is %v: want a list of strings in quotes, as in [\"a\", \"b\"]", raw)
	}
	v.SetZero()
	for _, one := range list {
		text, ok := one.(string)
		if !ok {
			return refuse(key, "holds %v: want strings in quotes", one)
		}
		text, err := s.expand(key, text)
		if err != nil {
			return err
		}
		v.Set(reflect.Append(v, reflect.ValueOf(canonical(key, text))))
	}
	return nil
}

// list sets an array of tables.
func (s *setter) list(key string, v reflect.Value, raw any) error {
	docs, ok := raw.([]any)
	if !ok {
		return refuse(key, "is a list of tables: write [[%s]] above each", key)
	}
	for i, d := range docs {
		doc, ok := d.(map[string]any)
		if !ok {
			return refuse(key, "is a list of tables: write [[%s]] above each", key)
		}
		e := reflect.New(v.Type().Elem()).Elem()
		if err := setDefaults(key, e); err != nil {
			return err
		}
		s.table(key+".", fmt.Sprintf("%s[%d].", key, i), e, doc)
		v.Set(reflect.Append(v, e))
	}
	return nil
}

// setDefaults sets the fields of a list's element from their default tags.
func setDefaults(key string, v reflect.Value) error {
	for i := range v.NumField() {
		t := v.Type().Field(i)
		if d := t.Tag.Get("default"); d != "" {
			if err := setText(key+"."+t.Tag.Get("toml"), v.Field(i), d); err != nil {
				return err
			}
		}
	}
	return nil
}

// expand replaces ${NAME}, ${NAME:-TEXT} and $$, and then a leading ~.
func (s *setter) expand(key, text string) (string, error) {
	if s.getenv == nil {
		return text, nil
	}
	text, err := s.variables(key, text)
	if err != nil || text != "~" && !strings.HasPrefix(text, "~/") {
		return text, err
	}
	home := s.getenv("HOME")
	if home == "" {
		if u, err := user.Current(); err == nil { // as under systemd
			home = u.HomeDir
		}
	}
	if home == "" {
		return "", refuse(key, "is %q, but this user has no home directory: write the whole path", text)
	}
	return home + text[1:], nil
}

func (s *setter) variables(key, text string) (string, error) {
	var b strings.Builder
	for {
		before, after, found := strings.Cut(text, "$")
		b.WriteString(before)
		switch {
		case !found:
			return b.String(), nil
		case strings.HasPrefix(after, "$"):
			b.WriteByte('$')
			text = after[1:]
			continue
		case !strings.HasPrefix(after, "{"):
			b.WriteByte('$')
			text = after
			continue
		}
		name, rest, closed := strings.Cut(after[1:], "}")
		if !closed {
			return "", refuse(key, "is %q: a ${ is not closed; write $$ for a dollar sign", text)
		}
		name, other, has := strings.Cut(name, ":-")
		v := s.getenv(name)
		if v == "" && !has {
			return "", refuse(key, "uses ${%s}, but the environment variable %s is not set", name, name)
		}
		if v == "" {
			v = other
		}
		b.WriteString(v)
		text = rest
	}
}

// setText sets a value that was written as a string.
func setText(key string, v reflect.Value, text string) error {
	var err error
	switch p := v.Addr().Interface().(type) {
	case *string:
		*p = canonical(key, text)
	case *Size:
		*p, err = parseSize(key, text)
	case *time.Duration:
		*p, err = units.ParseTime(text)
	case *bool:
		*p, err = units.ParseBool(text)
	case *int:
		*p, err = strconv.Atoi(text)
	case *float64:
		*p, err = units.ParseNumber(text)
	case *uint32:
		var n uint64
		n, err = strconv.ParseUint(text, 10, 32)
		*p = uint32(n)
	default: // must fail: a skipped default would leave 0, which as a uid is root
		err = fsapi.Errorf(fsapi.NotSupported, "values of type %v", v.Type())
	}
	if e, ok := errors.AsType[*units.Error](err); ok {
		return refuse(key, "is %q: want %s%s", text, e.Want, hint(e))
	}
	if err != nil {
		return refuse(key, "is %q: want %s", text, wanted(v.Type()))
	}
	return nil
}

// parseSize parses a size, or a rate if the key is in bytes per second.
func parseSize(key, text string) (Size, error) {
	if !isRate(key) {
		return units.ParseSize(text)
	}
	r, err := units.ParseRate(text)
	return Size(r), err
}

// hint returns the error's hint in parentheses, or "".
func hint(e *units.Error) string {
	if e.Hint != "" {
		return " (" + e.Hint + ")"
	}
	return ""
}

// setPlain sets a value that was written as a number or boolean.
func setPlain(key string, v reflect.Value, raw any) error {
	n, isInt := raw.(int64)
	f, isFloat := raw.(float64)
	if isInt {
		f, isFloat = float64(n), true
	}
	switch p := v.Addr().Interface().(type) {
	case *bool:
		if b, ok := raw.(bool); ok {
			*p = b
			return nil
		}
	case *int:
		if isInt && n >= math.MinInt && n <= math.MaxInt {
			*p = int(n)
			return nil
		}
	case *Size:
		if isInt {
			*p = Size(n)
			return nil
		}
	case *time.Duration:
		if isInt && n == 0 {
			*p = 0
			return nil
		}
	case *float64:
		if isFloat {
			*p = f
			return nil
		}
	case *uint32:
		if isInt && n >= 0 && n <= math.MaxUint32 {
			*p = uint32(n)
			return nil
		}
	}
	return refuse(key, "is %v: want %s", raw, wanted(v.Type()))
}

// wanted says how a value of a type is written.
func wanted(t reflect.Type) string {
	switch t {
	case reflect.TypeFor[Size]():
		return `a size such as "64MiB"`
	case reflect.TypeFor[time.Duration]():
		return `a time such as "10m", "1h30m" or "30d"`
	case reflect.TypeFor[bool]():
		return "true or false"
	case reflect.TypeFor[int]():
		return "a whole number"
	case reflect.TypeFor[uint32]():
		return "a whole number from 0 to 4294967295"
	case reflect.TypeFor[float64]():
		return "a number"
	}
	return "a string in quotes"
}
