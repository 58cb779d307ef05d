package config

import (
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/units"
)

// Setting is a key of the configuration as it holds.
type Setting struct {
	Key     string // as in data.dir; of a list with the number of its table, from 1: drive.2.path
	Value   string // as it would be written, without quotes; of a secret whether there is one
	Default bool   // it is what holds without a file
	Doc     string
	Origin  Origin
}

// Settings are all keys of a configuration, in the order of the reference. Fields with the tag
// secret are not told. Sizes are those of the node, as derived from memory.limit.
func Settings(c Config) []Setting {
	derived := c.derived()
	list := table("", reflect.ValueOf(derived), reflect.ValueOf(Default()))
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

// table are the keys of a struct, whose own key is before them. usual is invalid for one of a
// list, of which only what is set is told.
func table(before string, v, usual reflect.Value) (list []Setting) {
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
			list = append(list, table(key+".", now, was)...)
		case now.Kind() == reflect.Slice && now.Type().Elem().Kind() == reflect.Struct:
			for n := range now.Len() {
				list = append(list, table(fmt.Sprintf("%s.%d.", key, n+1), now.Index(n), reflect.Value{})...)
			}
		default:
			s := Setting{Key: key, Value: written(now), Doc: f.Tag.Get("doc")}
			s.Default = was.IsValid() && reflect.DeepEqual(now.Interface(), was.Interface())
			if f.Tag.Get("secret") != "" && s.Value != "" {
				s.Value = "(set)"
			}
			list = append(list, s)
		}
	}
	return list
}

func written(v reflect.Value) string {
	switch v := v.Interface().(type) {
	case time.Duration:
		return units.FormatTime(v)
	case []string:
		return strings.Join(v, ", ")
	default:
		return fmt.Sprint(v)
	}
}
