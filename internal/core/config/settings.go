package config

import (
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/units"
)

// Setting is a configuration key with its effective value.
type Setting struct {
	Key     string // as in data.dir, or drive.2.path for the second table of a list
	Value   string // without quotes; "(set)" in place of a secret
	Default bool   // the value equals the default
	Doc     string
	Origin  Origin
}

// Settings lists all keys of a configuration, in the order of the reference. It redacts fields with the secret
// tag. Sizes are those of the node, as derived from memory.limit.
func Settings(c Config) []Setting {
	derived := c.derived()
	list := listSettings("", reflect.ValueOf(derived), reflect.ValueOf(Default()))
	for i := range list {
		key := list[i].Key
		for !c.field(key).IsValid() { // it is in a list
			key = key[:strings.LastIndexByte(key, '.')]
		}
		list[i].Origin = c.OriginOf(key)
		if v := c.field(key); v.CanInt() && v.Int() != derived.field(key).Int() {
			list[i].Origin = FromLimit
		}
	}
	return list
}

// listSettings lists the keys of the struct v, each with the prefix before. usual has the defaults. For an element of a
// list it is the zero Value, and only non-zero fields are listed.
func listSettings(before string, v, usual reflect.Value) (list []Setting) {
	for i := range v.NumField() {
		f, now := v.Type().Field(i), v.Field(i)
		key := before + f.Tag.Get("toml")
		var was reflect.Value
		if usual.IsValid() {
			was = usual.Field(i)
		}
		switch {
		case f.Tag.Get("toml") == "" || !usual.IsValid() && now.IsZero():
		case now.Kind() == reflect.Struct:
			list = append(list, listSettings(key+".", now, was)...)
		case now.Kind() == reflect.Slice && now.Type().Elem().Kind() == reflect.Struct:
			for n := range now.Len() {
				list = append(list, listSettings(fmt.Sprintf("%s.%d.", key, n+1), now.Index(n), reflect.Value{})...)
			}
		default:
			s := Setting{Key: key, Value: formatValue(now), Doc: f.Tag.Get("doc")}
			s.Default = was.IsValid() && reflect.DeepEqual(now.Interface(), was.Interface())
			if f.Tag.Get("secret") != "" && s.Value != "" {
				s.Value = "(set)"
			}
			list = append(list, s)
		}
	}
	return list
}

func formatValue(v reflect.Value) string {
	switch v := v.Interface().(type) {
	case time.Duration:
		return units.FormatTime(v)
	case []string:
		return strings.Join(v, ", ")
	default:
		return fmt.Sprint(v)
	}
}
