package objectmeta

import (
	"encoding/json"
	"reflect"
	"testing"
)

// FuzzPlainRecord: what parseFast takes, it reads as encoding/json does.
func FuzzPlainRecord(f *testing.F) {
	for _, r := range []Record{
		{ETag: "e"},
		{ETag: "e", ContentType: "text/plain", UserMeta: map[string]string{"a": "1", "b": ""}, Class: "C", SSE: "AES256", Sum: &Checksum{"CRC32", "AA==", true}, Version: "v"},
	} {
		text, err := r.JSON()
		if err != nil || !new(Record).parseFast(string(text)) {
			f.Fatalf("%s is not read as a plain record: %v", text, err)
		}
		f.Add(string(text))
	}
	for _, text := range []string{
		`{"etag":"a\"b"}`, "{\"etag\":\"\xff\"}", `{"etag":"e","meta":{}}`, `{"etag":"e","meta":{"a":"1",}}`, `{"etag":"e","meta":{"a":"1","a":"2"}}`,
		`{"etag":"e","sum":{"kind":"K"}}`, `{"etag":"e","type":1}`, `{"etag":"e","deleted":true}`, `{"etag":"e"}}`, `{"etag":"e`,
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var got, want Record
		if !got.parseFast(text) {
			return
		}
		if err := json.Unmarshal([]byte(text), &want); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %+v, want %+v: %v", text, got, want, err)
		}
	})
}
