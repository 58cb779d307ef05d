package keyring

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"unicode/utf16"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// utf16File is a text as a system saves it in UTF-16, with its mark.
func utf16File(text string, big bool) string {
	var b []byte
	for _, u := range append([]uint16{0xfeff}, utf16.Encode([]rune(text))...) {
		if big {
			b = append(b, byte(u>>8), byte(u))
		} else {
			b = append(b, byte(u), byte(u>>8))
		}
	}
	return string(b)
}

// savedForms are one password as files hold it.
func savedForms(text string) map[string]string {
	return map[string]string{
		"plain": text, "line end": text + "\n", "CRLF": text + "\r\n", "mark, CRLF": "\ufeff" + text + "\r\n", "lines": text + "\n\n", "blanks": text + " \t\n",
		"UTF-16": utf16File(text+"\r\n", false), "UTF-16 without an end": utf16File(text, false), "UTF-16, big end first": utf16File(text+"\r\n", true), "big, LF": utf16File(text+"\n", true),
	}
}

// One password is one, whatever file it is saved in.
func TestSavedPasswords(t *testing.T) {
	const text = "  correct hörse"
	dir := t.TempDir()
	for made, content := range savedForms(text) {
		file, ring := filepath.Join(dir, "p"), filepath.Join(dir, made)
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		saved, err := PasswordFrom(Sources{File: file})
		if err != nil {
			t.Fatal(err)
		}
		k, err := Create(osfs.OS{}, ring, saved, cheap)
		if err != nil {
			t.Fatal(err)
		}
		k.Close()
		for name, p := range savedForms(text) {
			if _, err := Open(osfs.OS{}, ring, []byte(p)); err != nil {
				t.Errorf("made with %s, opened with %s: %v", made, name, err)
			}
		}
		if _, err := Open(osfs.OS{}, ring, []byte("correct hörse")); !errors.Is(err, fsapi.Unauthorized) {
			t.Errorf("made with %s, opened with another: %v", made, err)
		}
	}
}

// asIs wraps with the bytes of a password as they are, as keyrings of format 1 may be.
type asIs struct{ password }

func (w *asIs) seal(_ context.Context, seed, bind []byte) (params, sealed []byte, err error) {
	params = encodePasswordParams(w.p)
	kek := derive(w.text, params[:saltLen], w.p)
	return params, sealLocal(kek, seed, bind, params), nil
}

// A keyring that was wrapped with what a file held byte for byte opens with that file.
func TestPasswordsAsTheyWere(t *testing.T) {
	dir := t.TempDir()
	for name, content := range savedForms("correct horse") {
		file, ring := filepath.Join(dir, "p"), filepath.Join(dir, name)
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		saved, err := PasswordFrom(Sources{File: file})
		if err != nil {
			t.Fatal(err)
		}
		for _, was := range []string{string(saved), string([]rune(string(saved)))} { // from the file, and through JSON
			kek := &asIs{password{text: []byte(was), p: cheap}}
			k, err := CreateInFormat(context.Background(), osfs.OS{}, ring, Format15, kek)
			if err != nil {
				t.Fatal(err)
			}
			k.Close()
			if k, err = OpenWithFile(osfs.OS{}, ring, file); err != nil {
				t.Errorf("%s: %v", name, err)
			} else if err := k.ChangePassword(saved, []byte("new\n"), cheap); err != nil {
				t.Errorf("%s: change it: %v", name, err)
			} else if _, err := Open(osfs.OS{}, ring, []byte("new")); err != nil {
				t.Errorf("%s: after the change: %v", name, err)
			}
			os.Remove(ring)
		}
	}
}

func TestParseKey(t *testing.T) {
	key := random(keyLen)
	key[keyLen-1] = ' '
	raw, hexed := string(key), hex.EncodeToString(key)
	for name, b := range map[string]string{
		"raw": raw, "line end": raw + "\n", "CRLF": raw + "\r\n", "hexadecimal": hexed, "hexadecimal, marked": "\ufeff" + hexed + "\r\n",
		"base64": base64.StdEncoding.EncodeToString(key) + "\n", "UTF-16": utf16File(hexed+"\r\n", false),
	} {
		if got := parseKey([]byte(b)); string(got) != raw {
			t.Errorf("%s: %x", name, got)
		}
	}
	for _, b := range []string{"", "short", raw + "xx", hexed + "00"} {
		if got := parseKey([]byte(b)); got != nil {
			t.Errorf("%q: %x", b, got)
		}
	}
}
