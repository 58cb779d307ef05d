package pairing

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"strings"
	"unicode"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// alphabet is Crockford's base 32, which has no I, L, O and U.
const alphabet = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"

// The parts of a code, in characters.
const (
	secretLen = 10
	tagLen    = 8
	checkLen  = 2
	codeLen   = secretLen + tagLen + checkLen
	groupLen  = 5
)

// modulus is the largest prime that two characters hold. A code, read as a number, leaves the remainder 1. That
// catches every wrong character and every swap of neighbours.
const modulus = 1021

// Code is a pairing code. The zero value proves nothing.
type Code struct{ secret, tag string }

// NewCode draws a code for a server.
func NewCode(id *api.ServerIdentity) Code {
	secret := draw(secretLen)
	return Code{secret, tag(secret, id)}
}

// NewPassword draws an app password of 100 bits that can be typed on a phone.
func NewPassword() string { return strings.ToLower(grouped(draw(codeLen))) }

func draw(n int) string {
	b := make([]byte, n)
	rand.Read(b)
	return spell(b)
}

// spell writes five bits of each byte.
func spell(b []byte) string {
	text := make([]byte, len(b))
	for i := range b {
		text[i] = alphabet[int(b[i])%len(alphabet)]
	}
	return string(text)
}

func tag(secret string, id *api.ServerIdentity) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte("strake pairing v1"))
	for _, field := range append([]string{id.Store, id.Authority}, id.Names...) {
		mac.Write(fmt.Appendf(nil, "\n%d:%s", len(field), field))
	}
	return spell(mac.Sum(nil)[:tagLen])
}

func remainder(text string) (r int) {
	for _, c := range text {
		r = (r*len(alphabet) + strings.IndexRune(alphabet, c)) % modulus
	}
	return r
}

func grouped(text string) string {
	var groups []string
	for ; len(text) > groupLen; text = text[groupLen:] {
		groups = append(groups, text[:groupLen])
	}
	return strings.Join(append(groups, text), "-")
}

// Text is the code as people type it.
func (c Code) Text() string {
	body := c.secret + c.tag
	check := (modulus + 1 - remainder(body+"00")) % modulus
	return grouped(body + spell([]byte{byte(check / len(alphabet)), byte(check % len(alphabet))}))
}

// Parse reads a code in any case, with or without dashes and spaces, and with O for 0 and I or L for 1.
// fsapi.Invalid for a typing mistake; the error does not repeat the code.
func Parse(typed string) (Code, error) {
	text := symbols(typed)
	for _, r := range text {
		if !strings.ContainsRune(alphabet, r) {
			return Code{}, fsapi.Errorf(fsapi.Invalid, "a pairing code has no %q: compare it with the one that 'strake pair' or the console shows", r)
		}
	}
	switch {
	case len(text) != codeLen:
		return Code{}, fsapi.Errorf(fsapi.Invalid, "a pairing code has four groups of five characters, and this one has %d characters: 'strake pair' on the server shows one", len(text))
	case remainder(text) != 1:
		return Code{}, fsapi.Errorf(fsapi.Invalid, "the pairing code has a typing mistake: compare it with the one that 'strake pair' or the console shows")
	}
	return Code{text[:secretLen], text[secretLen : secretLen+tagLen]}, nil
}

// symbols returns a typed code without separators, and with look-alikes replaced.
func symbols(typed string) string {
	return strings.Map(func(r rune) rune {
		switch r = unicode.ToUpper(r); {
		case unicode.IsSpace(r) || unicode.In(r, unicode.Dash, unicode.Cf):
			return -1
		case r == 'O':
			return '0'
		case r == 'I' || r == 'L':
			return '1'
		}
		return r
	}, typed)
}

// Continues reports whether the word next is a further part of a code that begins with typed, and not an address.
func Continues(typed, next string) bool {
	return len(symbols(typed)) < codeLen && len(symbols(next)) <= codeLen-groupLen && !strings.ContainsAny(next, ".:")
}

// Proves reports whether the code was made by the server that has an identity.
func (c Code) Proves(id *api.ServerIdentity) bool {
	return hmac.Equal([]byte(c.tag), []byte(tag(c.secret, id)))
}

// Secret is what a device sends, once it has verified the server under an identity that the code proves.
func (c Code) Secret() string { return c.secret }
