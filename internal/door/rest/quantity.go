package rest

import (
	"encoding/json"
	"net/http"
	"reflect"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// parseQuantity parses a value with a unit, such as "10GiB" or "5m", for a time.Duration field or one tagged
// unit:"bytes". ok is false for other fields.
func parseQuantity(f reflect.StructField, text string) (n int64, ok bool, err error) {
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
		r, err := units.ParseRate(text)
		return int64(r), true, err
	}
	s, err := units.ParseSize(text)
	return int64(s), true, err
}

// consoleHeader comes with every request of the console's pages.
const consoleHeader = "Strake-Csrf"

// refuseLikelyTypos rejects sizes and rates that are valid but probably mistyped. It applies only to requests
// from the console, where a person has typed them.
func refuseLikelyTypos(r *http.Request, body []byte, t reflect.Type) error {
	if r.Header.Get(consoleHeader) == "" || t.Kind() != reflect.Struct {
		return nil
	}
	var doc map[string]string
	_ = json.Unmarshal(body, &doc) // values that are not strings stay empty
	for _, f := range reflect.VisibleFields(t) {
		name, doubt := jsonName(f), ""
		switch {
		case name == "rate":
			doubt = units.RateDoubt(doc[name])
		case name == "rate_schedule":
			doubt = units.TimetableDoubt(doc[name])
		case f.Tag.Get("unit") == "bytes":
			doubt = units.SizeDoubt(doc[name])
		}
		if doubt != "" {
			return fsapi.InField(name, fsapi.Errorf(fsapi.Invalid, "%s", doubt))
		}
	}
	return nil
}

// expandQuantities rewrites the strings with units in a JSON object as numbers, for the size and duration fields of t.
// It leaves malformed JSON for the decoder to reject.
func expandQuantities(body []byte, t reflect.Type) ([]byte, error) {
	if t.Kind() != reflect.Struct {
		return body, nil
	}
	var doc map[string]json.RawMessage
	changed := false
	for _, f := range reflect.VisibleFields(t) {
		if f.Anonymous {
			continue
		}
		if _, ok, _ := parseQuantity(f, "0"); !ok {
			continue
		}
		if doc == nil && json.Unmarshal(body, &doc) != nil {
			return body, nil
		}
		raw, text := doc[jsonName(f)], ""
		if !strings.HasPrefix(string(raw), `"`) || json.Unmarshal(raw, &text) != nil {
			continue
		}
		n, _, err := parseQuantity(f, text)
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
