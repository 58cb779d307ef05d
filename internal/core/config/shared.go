package config

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Shared are the settings that a store keeps for all its nodes, by key. A value is written as on the command
// line: text without quotes, and a list as a TOML array. A list of tables, such as export, is one key.
// Nothing in a value is expanded. A Shared is not changed once it is in use.
type Shared map[string]string

// Origin says where the value of a key comes from.
type Origin string

// The origins. Each wins over those before it.
const (
	FromDefault Origin = "default"
	FromShared  Origin = "shared"
	FromFile    Origin = "file"
	FromFlag    Origin = "flag" // or its environment variable
)

// The origins of defaults that depend on memory.
const (
	FromMachine Origin = "machine" // memory.limit follows the memory of a small machine
	FromCgroup  Origin = "cgroup"  // memory.limit follows the limit of the control group
	FromLimit   Origin = "derived" // a size follows memory.limit. Only Settings reports it
)

// sharedSections are the tables whose keys can be shared.
const sharedSections = "rest s3 webdav nfs nbd ninep tls http export oidc console discovery notify webhook"

// SharedKeys are the keys that can be shared, in the order of the reference.
func SharedKeys() (keys []string) {
	for _, s := range sections() {
		if !slices.Contains(strings.Fields(sharedSections), sectionOf(s.key)) {
			continue
		}
		if s.list {
			keys = append(keys, s.key)
			continue
		}
		for i := range s.typ.NumField() {
			if f := s.typ.Field(i); !isTable(f.Type) && f.Tag.Get("toml") != "socket" { // a socket serves one machine
				keys = append(keys, s.key+"."+f.Tag.Get("toml"))
			}
		}
	}
	return keys
}

// sectionOf returns the outermost table of a key. It also accepts the form in messages, such as "export 1:
// path".
func sectionOf(key string) string {
	if i := strings.IndexAny(key, ".[ "); i >= 0 {
		return key[:i]
	}
	return key
}

// field returns the field of a key outside lists, or the zero Value if there is none.
func (c *Config) field(key string) reflect.Value {
	v := reflect.ValueOf(c).Elem()
	for part := range strings.SplitSeq(key, ".") {
		if v.Kind() != reflect.Struct {
			return reflect.Value{}
		}
		v, _ = fieldOf(v, part)
	}
	return v
}

// Text returns the value of one of SharedKeys, in the syntax of Shared.
func (c *Config) Text(key string) string {
	v := c.field(key)
	if v.Kind() == reflect.Slice {
		return inline(v)
	}
	return formatValue(v)
}

// inline writes a value as TOML, on one line.
func inline(v reflect.Value) string {
	var parts []string
	switch v.Kind() {
	case reflect.String:
		quoted, _ := json.Marshal(v.String()) // a string always has an encoding
		return strings.ReplaceAll(string(quoted), "\x7f", `\u007f`)
	case reflect.Slice:
		for i := range v.Len() {
			parts = append(parts, inline(v.Index(i)))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case reflect.Struct:
		for i := range v.NumField() {
			if tag := v.Type().Field(i).Tag; tag.Get("json") != ",omitzero" || !v.Field(i).IsZero() {
				parts = append(parts, tag.Get("toml")+" = "+inline(v.Field(i)))
			}
		}
		return "{" + strings.Join(parts, ", ") + "}"
	}
	return fmt.Sprint(v.Interface())
}

// set sets one of SharedKeys from its text. A list of strings may also be separated by commas.
func (c *Config) set(key, text string) error {
	v := c.field(key)
	if v.Kind() != reflect.Slice {
		return setText(key, v, text)
	}
	v.SetZero()
	if text = strings.TrimSpace(text); !strings.HasPrefix(text, "[") && (text == "" || !isTable(v.Type())) {
		for part := range strings.SplitSeq(text, ",") {
			if part = strings.TrimSpace(part); part != "" {
				v.Set(reflect.Append(v, reflect.ValueOf(part)))
			}
		}
		return nil
	}
	doc, err := decode([]byte("value = " + text))
	if _, isList := doc["value"].([]any); err != nil || len(doc) != 1 || !isList {
		if isTable(v.Type()) {
			return refuse(key, "is a list of tables: write each as [[%s]] into a file, and give that with --file", key)
		}
		return refuse(key, "is %s: want values separated by commas", text)
	}
	var s setter
	err = s.value(key, key, v, doc["value"])
	return errors.Join(append(s.errs, err)...)
}

// Change returns s without the keys or whole tables in unset, and with the values in set. The error is
// fsapi.Invalid: a key cannot be shared, or the values would not be a valid configuration.
func (s Shared) Change(set map[string]string, unset []string) (Shared, error) {
	keys, next := SharedKeys(), Shared{}
	maps.Copy(next, s)
	for _, name := range unset {
		within := func(key string) bool { return key == name || strings.HasPrefix(key, name+".") }
		if !slices.ContainsFunc(keys, within) {
			return nil, refuseUnshared(name)
		}
		maps.DeleteFunc(next, func(key, _ string) bool { return within(key) })
	}
	c := Default()
	for _, key := range slices.Sorted(maps.Keys(set)) {
		if !slices.Contains(keys, key) {
			return nil, refuseUnshared(key)
		}
		if !utf8.ValidString(set[key]) { // TOML cannot hold it
			return nil, fsapi.Errorf(fsapi.Invalid, "the value of %s is not UTF-8: check the encoding of your terminal or file", key)
		}
		if err := c.set(key, set[key]); err != nil {
			return nil, err
		}
		next[key] = c.Text(key)
	}
	_, err := Default().With(next)
	return next, err
}

// refuseUnshared explains why a key is none of SharedKeys.
func refuseUnshared(key string) error {
	c := Default()
	for _, list := range SharedKeys() {
		if isTable(c.field(list).Type()) && strings.HasPrefix(key, list+".") {
			return fsapi.Errorf(fsapi.Invalid, "%s is part of the list %s, which is set as a whole: "+
				"write each entry as [[%[2]s]] into a file, and give that with --file", key, list)
		}
	}
	switch v := c.field(key); {
	case v.Kind() == reflect.Struct && slices.Contains(strings.Fields(sharedSections), sectionOf(key)):
		return fsapi.Errorf(fsapi.Invalid, "%s is a table: name one of its keys, which are %s", key, strings.Join(names(key+".", v.Type()), ", "))
	case v.IsValid():
		return fsapi.Errorf(fsapi.Invalid, "%s is a setting of one machine: put it into the configuration file there, "+
			"and restart its server. The shared settings are those of %s", key, strings.ReplaceAll(sharedSections, " ", ", "))
	}
	if i := strings.LastIndexByte(key, '.'); i > 0 && c.field(key[:i]).Kind() == reflect.Struct {
		return unknownKeyError(key[:i+1], key[i+1:], c.field(key[:i]).Type())
	}
	if near := nearest(key, SharedKeys()); near != "" {
		return fsapi.Errorf(fsapi.Invalid, "unknown key %s: did you mean %s?", key, near)
	}
	return fsapi.Errorf(fsapi.Invalid, "unknown key %s: 'strake config show --all' lists the keys", key)
}

// LoadShared reads the settings in a file, as Load does. A key that cannot be shared is one of the Problems.
// Whether the values go together is left to Change.
func LoadShared(path string, getenv func(string) string) (Shared, error) {
	text, err := readFile(path)
	if err != nil {
		return nil, err
	}
	s, keys := Shared{}, SharedKeys()
	_, err = parse(text, getenv, func(c *Config) (errs []error) {
		for _, key := range slices.Sorted(maps.Keys(c.Origins)) {
			if slices.Contains(keys, key) {
				s[key] = c.Text(key)
			} else {
				errs = append(errs, &keyError{key, refuseUnshared(key)})
			}
		}
		return errs
	})
	return s, inFile(path, err)
}

// SetFlag notes that a flag has given the value of a key, which may be its default.
func (c *Config) SetFlag(key string) { c.setOrigin(key, FromFlag) }

func (c *Config) setOrigin(key string, o Origin) {
	origins := map[string]Origin{}
	maps.Copy(origins, c.Origins)
	origins[key], c.Origins = o, origins
}

// OriginOf says where the value of a key comes from. The key of a list stands for all of it.
func (c *Config) OriginOf(key string) Origin {
	if o := c.Origins[key]; o != "" {
		return o
	}
	usual := Default()
	if v := c.field(key); v.IsValid() && !reflect.DeepEqual(v.Interface(), usual.field(key).Interface()) {
		return FromFlag
	}
	return FromDefault
}

// Overrides returns the key in c, a node's own configuration, that overrides the shared value of key, or "".
// That is usually key itself. But a node with its own TLS mode, issuer or mail server ignores all shared values
// of that table, since they would not fit.
func (c *Config) Overrides(s Shared, key string) string {
	if c.OriginOf(key) != FromDefault {
		return key
	}
	usual := Default()
	for _, lead := range []string{"tls.mode", "oidc.issuer", "notify.email.server"} {
		table := lead[:strings.LastIndexByte(lead, '.')+1]
		if strings.HasPrefix(key, table) && c.OriginOf(lead) != FromDefault && c.Text(lead) != cmp.Or(s[lead], usual.Text(lead)) {
			return lead
		}
	}
	return ""
}

// With returns a node's own configuration with the shared settings that it does not override. Keys of newer
// releases are ignored. The error is of type Problems; the result is usable even then, and lacks the shared
// values of the tables at fault.
func (c Config) With(s Shared) (Config, error) {
	out, errs := c.merge(s)
	if len(errs) == 0 {
		return out, nil
	}
	rest := maps.Clone(s)
	for _, err := range errs {
		if k, ok := errors.AsType[*keyError](err); ok {
			maps.DeleteFunc(rest, func(key, _ string) bool { return sectionOf(key) == sectionOf(k.key) })
		}
	}
	out, _ = c.merge(rest)
	return out, (&lines{}).problems(errs)
}

func (c Config) merge(s Shared) (out Config, errs []error) {
	if len(s) == 0 {
		return c, nil
	}
	out, out.Origins = c, map[string]Origin{}
	maps.Copy(out.Origins, c.Origins)
	for _, key := range SharedKeys() {
		text, ok := s[key]
		if !ok || c.Overrides(s, key) != "" {
			continue
		}
		out.Origins[key] = FromShared
		if err := out.set(key, text); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) == 0 {
		errs = out.problems()
	}
	return out, errs
}

// IsSecret reports whether the value of one of SharedKeys may hold a secret.
func IsSecret(key string) bool {
	var c Config
	v := c.field(key)
	secret := func(f reflect.StructField) bool { return f.Tag.Get("secret") != "" }
	switch i := strings.LastIndexByte(key, '.'); {
	case !v.IsValid(): // an unknown key, from a newer release, may be a secret
		return true
	case isTable(v.Type()):
		return slices.ContainsFunc(reflect.VisibleFields(v.Type().Elem()), secret)
	case i > 0:
		return slices.ContainsFunc(reflect.VisibleFields(c.field(key[:i]).Type()),
			func(f reflect.StructField) bool { return secret(f) && f.Tag.Get("toml") == key[i+1:] })
	}
	return false
}

// Files returns the paths that the values of SharedKeys refer to, by key as it appears in messages.
func (c *Config) Files() map[string]string {
	files := map[string]string{
		"rest.tls_cert": c.Rest.TLSCert, "rest.tls_key": c.Rest.TLSKey, "s3.tls_cert": c.S3.TLSCert, "s3.tls_key": c.S3.TLSKey,
		"webdav.tls_cert": c.WebDAV.TLSCert, "webdav.tls_key": c.WebDAV.TLSKey, "tls.cert": c.TLS.Cert, "tls.key": c.TLS.Key,
		"nbd.tls_cert": c.NBD.TLSCert, "nbd.tls_key": c.NBD.TLSKey, "nbd.client_ca": c.NBD.ClientCA, "ninep.token_file": c.NineP.TokenFile,
		"notify.email.password_file": c.Notify.Email.PasswordFile, "notify.email.ca_file": c.Notify.Email.CAFile,
	}
	for _, w := range c.Webhooks {
		files["webhook "+w.Name+": token_file"] = w.TokenFile
	}
	for _, w := range c.Notify.Webhooks {
		files["notify.webhook "+w.Name+": token_file"], files["notify.webhook "+w.Name+": ca_file"] = w.TokenFile, w.CAFile
	}
	maps.DeleteFunc(files, func(_, path string) bool { return path == "" })
	return files
}
