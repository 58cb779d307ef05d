package textfile

import (
	"bytes"
	"encoding/json"
	"testing"
	"unicode/utf16"
)

// utf16Of is a text in UTF-16, as systems write it.
func utf16Of(text string, big, mark bool) []byte {
	units := utf16.Encode([]rune(text))
	if mark {
		units = append([]uint16{0xfeff}, units...)
	}
	var b []byte
	for _, u := range units {
		if big {
			b = append(b, byte(u>>8), byte(u))
		} else {
			b = append(b, byte(u), byte(u>>8))
		}
	}
	return b
}

func TestDecode(t *testing.T) {
	for _, text := range []string{"", "x", "correct horse\r\n", "[a]\nb = \"ä€🐎\"\n", "пароль и слово\r\n"} {
		for name, b := range map[string][]byte{
			"plain": []byte(text), "marked": []byte("\ufeff" + text),
			"little endian": utf16Of(text, false, true), "big endian": utf16Of(text, true, true),
		} {
			if got := Decode(b); string(got) != text {
				t.Errorf("%q, %s: %q", text, name, got)
			}
		}
	}
	for _, big := range []bool{false, true} {
		if got := Decode(utf16Of("correct höрse\r\n", big, false)); string(got) != "correct höрse\r\n" {
			t.Errorf("without a mark: %q", got)
		}
	}
}

// Bytes that are no text of any of these stay as they are.
func TestDecodeLeavesOthers(t *testing.T) {
	for _, b := range []string{"caf\xe9\n", "\xff\xfex", "\xff\xfe\x00\xd8", "\xff\xfe\x00\xd8\x00\x20", "a\x00\x00b", "a\x00bcdefghijk", "\x00", "\x01\x02\x03"} {
		if got := Decode([]byte(b)); !bytes.Equal(got, []byte(b)) {
			t.Errorf("%q became %q", b, got)
		}
	}
}

func TestValue(t *testing.T) {
	for _, b := range [][]byte{[]byte("secret"), []byte("secret\n"), []byte("\ufeffsecret \r\n\r\n"), []byte("  secret\t\n"), utf16Of("secret\r\n", false, true)} {
		if got := Value(b); got != "secret" {
			t.Errorf("%q: %q", b, got)
		}
	}
	if got := string(TrimEnd([]byte(" two words \r\n\n"))); got != " two words" {
		t.Errorf("%q", got)
	}
}

func TestJSONErrorNamesTheCharacter(t *testing.T) {
	for character, name := range map[string]string{"\u00a0": "U+00A0 (no-break space)", "\xa0": "0xA0 (not UTF-8)"} {
		text := []byte("{\n" + character + `"a": 1}`)
		want := "line 2: invalid character " + name + " looking for beginning of object key string"
		if err := JSONError(text, 0, json.Unmarshal(text, new(any))); err.Error() != want {
			t.Errorf("%v; want %s", err, want)
		}
	}
}
