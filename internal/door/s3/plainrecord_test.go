package s3

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"
)

// FuzzPlainRecord: what readPlain takes, it reads as encoding/json does.
func FuzzPlainRecord(f *testing.F) {
	for _, r := range []record{
		{ETag: "e"},
		{ETag: "e", Type: "text/plain", Meta: map[string]string{"a": "1", "b": ""}, Class: "C", SSE: "AES256", Sum: &sumRecord{"CRC32", "AA==", true}, Version: "v"},
	} {
		text, err := r.encode()
		if err != nil || !new(record).readPlain(string(text)) {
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
		var got, want record
		if !got.readPlain(text) {
			return
		}
		if err := json.Unmarshal([]byte(text), &want); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %+v, want %+v: %v", text, got, want, err)
		}
	})
}

func TestStamp(t *testing.T) {
	for _, at := range []time.Time{{}, time.Unix(1e9, 7e6), time.Unix(-1, 999999999), time.Unix(2e9, 120e6).In(time.FixedZone("", 3600))} {
		if got, want := xmlTime(at), at.UTC().Format("2006-01-02T15:04:05.000Z"); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
