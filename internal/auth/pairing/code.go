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

// modulus is the largest prime that fits in the two check characters. A valid code, read as a number, is
// congruent to 1. That detects any single wrong character and any swap of adjacent ones.
const modulus = 1021

// Code is a pairing code. The zero value matches no server.
type Code struct{ secret, tag string }

// NewCode generates a random code that is bound to the server identity id.
func NewCode(id *api.ServerIdentity) Code {
	secret := randomText(secretLen)
	return Code{secret, tag(secret, id)}
}

// NewPassword generates an app password of 100 bits that is easy to type on a phone.
func NewPassword() string { return strings.ToLower(grouped(randomText(codeLen))) }

func randomText(n int) string {
	b := make([]byte, n)
	rand.Read(b)
	return encode(b)
}

// encode maps the low five bits of each byte to a character of alphabet.
func encode(b []byte) string {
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
	return encode(mac.Sum(nil)[:tagLen])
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

// Text returns the code with its check characters, in groups for typing.
func (c Code) Text() string {
	body := c.secret + c.tag
	check := (modulus + 1 - remainder(body+"00")) % modulus
	return grouped(body + encode([]byte{byte(check / len(alphabet)), byte(check % len(alphabet))}))
}

// Parse reads a code in any case, with or without dashes and spaces, and with O for 0 and I or L for 1. It
// returns fsapi.Invalid for a typing mistake. The error does not repeat the code.
func Parse(typed string) (Code, error) {
	text := symbols(typed)
	for _, r := range text {
		if !strings.ContainsRune(alphabet, r) {
			return Code{}, fsapi.Errorf(fsapi.Invalid, "a pairing code has no %q: compare it with the one that 'strake pair' or the console shows", r)
		}
	}
	switch {
	case len(text) != codeLen:
		return Code{}, fsapi.Errorf(fsapi.Invalid,
			"a pairing code has four groups of five characters, and this one has %d characters: 'strake pair' on the server shows one",
			len(text))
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

// Proves reports whether the code's tag matches the server identity id.
func (c Code) Proves(id *api.ServerIdentity) bool {
	return hmac.Equal([]byte(c.tag), []byte(tag(c.secret, id)))
}

// Secret returns the part of the code that redeems it. A device must send it only over a connection that it has
// verified with an identity for which Proves is true.
func (c Code) Secret() string { return c.secret }
