package rest

import (
	"encoding/json"
	"reflect"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// quantity reads a size or time that was written with a unit, for a field that has
// one: a time.Duration, or one with the tag unit:"bytes". ok is false for others.
func quantity(f reflect.StructField, text string) (n int64, ok bool, err error) {
	t := f.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case t == reflect.TypeFor[time.Duration]():
		d, err := units.ParseTime(text)
		return int64(d), true, err
	case f.Tag.Get("unit") != "bytes":
		return 0, false, nil
	case jsonName(f) == "rate":
		var r units.Rate
		err := r.UnmarshalText([]byte(text))
		return int64(r), true, err
	}
	s, err := units.ParseSize(text)
	return int64(s), true, err
}

// numbers replaces strings in a JSON object by the numbers that they stand for,
// where the field of t with that name is a size or a time. What is no object, or
// wrong in another way, stays for the decoder to refuse.
func numbers(body []byte, t reflect.Type) ([]byte, error) {
	if t.Kind() != reflect.Struct {
		return body, nil
	}
	var doc map[string]json.RawMessage
	changed := false
	for _, f := range reflect.VisibleFields(t) {
		if f.Anonymous {
			continue
		}
		if _, ok, _ := quantity(f, "0"); !ok {
			continue
		}
		if doc == nil && json.Unmarshal(body, &doc) != nil {
			return body, nil
		}
		raw, text := doc[jsonName(f)], ""
		if !strings.HasPrefix(string(raw), `"`) || json.Unmarshal(raw, &text) != nil {
			continue
		}
		n, _, err := quantity(f, text)
		if err != nil {
			return nil, fsapi.InField(jsonName(f), err)
		}
		doc[jsonName(f)], _ = json.Marshal(n) // a number cannot fail
		changed = true
	}
	if !changed {
		return body, nil
	}
	return json.Marshal(doc)
}
