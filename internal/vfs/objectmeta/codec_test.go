package objectmeta

import (
	"errors"
	"reflect"
	"strings"
	"testing"
)

// everyField is a record as earlier releases stored it.
const everyField = `7 {"etag":"e","type":"t","headers":{"Expires":"0"},"meta":{"a":"\u003c"},"tags":[{"key":"k","value":"v"}],` +
	`"grants":[{"to":"id","name":"ann","may":"READ"}],"owner":"ann","class":"C","moved":{"tier":"cold","of":7},"sse":"AES256","kms_key":"key",` +
	`"cipher":{"id":"AQ==","size":2,"summed":true},"sum":{"kind":"CRC32","value":"AA==","whole":true},"crc":"c",` +
	`"parts":[{"n":2,"size":3,"sum":{"kind":"CRC32","value":"AQ=="},"times":4}],"version":"v","origin":"o","origin_tags":"ot",` +
	`"arrived":"2026-01-02T03:04:05.000000006Z","deleted":true,"folder":true}`

func TestEncode(t *testing.T) {
	for name, c := range map[string]struct {
		stored string
		change func(*Record)
		want   string
	}{
		"every field":   {everyField, func(r *Record) { r.rawJSON = "" }, everyField},
		"known fields":  {`7 {"etag":"e","grants":[]}`, func(r *Record) { r.ContentType = "t" }, `7 {"etag":"e","type":"t","grants":[]}`},
		"no record":     {"", func(r *Record) { r.Class = "C" }, `1 {"class":"C"}`},
		"unknown field": {`7 {"etag":"e","later":9007199254740993,"type":"t"}`, func(r *Record) { r.Class, r.ContentType = "C", "" }, `7 {"class":"C","etag":"e","later":9007199254740993}`},
		"nested field":  {`7 {"sum":{"kind":"K","later":1}}`, func(r *Record) { r.ETag = "e" }, `7 {"etag":"e","sum":{"kind":"K","later":1}}`},
		"other case":    {`7 {"Grants":[{"to":"all"}]}`, func(r *Record) { r.Grants = nil }, `7 {}`},
		"folded letter": {`7 {"grantſ":[{"to":"all"}]}`, func(r *Record) { r.Grants = nil }, `7 {}`},
	} {
		r := Parse([]byte(c.stored))
		c.change(&r)
		if got, err := r.Encode(); err != nil || string(got) != c.want {
			t.Errorf("%s: got %s, %v; want %s", name, got, err, c.want)
		}
	}
	if _, err := (&Record{ContentType: strings.Repeat("x", maxJSONBytes)}).Encode(); !errors.Is(err, ErrTooLarge) {
		t.Errorf("an oversized record: %v", err)
	}
}

func TestParseMalformed(t *testing.T) {
	for _, value := range []string{"", "7", `x {"etag":"e"}`, `7 {"etag":"e"`, `7 {"etag":"e","tags":1}`} {
		if r := Parse([]byte(value)); !reflect.DeepEqual(r, Record{}) {
			t.Errorf("%q is read as %+v", value, r)
		}
	}
}
