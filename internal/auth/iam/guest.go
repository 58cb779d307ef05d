package iam

import (
	"context"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

// maxSubject bounds the length of a subject (OpenID Connect Core 1.0, section 2).
const maxSubject = 255

// GuestName converts an identity provider's subject to a guest's name, with EscapeName. It returns
// fsapi.Invalid unless the subject has 1 to 255 ASCII characters.
func GuestName(subject string) (string, error) {
	if subject == "" || len(subject) > maxSubject || strings.ContainsFunc(subject, func(c rune) bool { return c >= utf8.RuneSelf }) {
		return "", fsapi.Errorf(fsapi.Invalid,
			"%.300q cannot be a name: it must have 1 to %d ASCII characters (oidc.user_claim chooses the claim)", subject, maxSubject)
	}
	return EscapeName(subject), nil
}

// EscapeName encodes text as a name that is a single path element, and neither a pattern nor an ARN. It keeps
// letters, digits and + = , . @ _ - : | and percent-encodes all other bytes. That includes %, so distinct texts
// get distinct names.
func EscapeName(text string) string {
	var b strings.Builder
	for i := range len(text) {
		c := text[i]
		if (isNameChar(rune(c)) || c == ':' || c == '|') && (i > 0 || !reserved(text)) {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}

// reserved reports whether text has a special meaning in a path or in a Principal element.
func reserved(text string) bool {
	return text == "." || text == ".." || strings.HasPrefix(text, "arn:")
}

// guestPrefix and a name form the name of a guestRecord.
const guestPrefix = RecordPrefix + "guest/"

// guestRecord binds a guest's name to a subject at an OpenID Connect issuer.
type guestRecord struct {
	Issuer  string `json:"issuer"`
	Subject string `json:"subject"`
	Account string `json:"account"` // the binding lapses when the name gets a new account
}

// Guests pins each guest name to one person. Some providers let people choose their name, and without this a
// person could take over another's folder and buckets by choosing theirs.
type Guests struct{ t *Table }

// GuestsOf returns the guests of a table.
func GuestsOf(t *Table) Guests { return Guests{t} }

// Bind assigns a name from GuestName to the first subject that uses it. It returns fsapi.Unauthorized for any
// other subject of that issuer, until DeleteUser frees the name. A different issuer replaces the binding.
func (g Guests) Bind(ctx context.Context, name, issuer, subject string) error {
	t := g.t
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	switch bound, mine := s.guests[name], (guestRecord{issuer, subject, s.account(name)}); {
	case bound == mine:
		return nil
	case bound.Issuer == issuer && bound.Account == mine.Account:
		return fsapi.Errorf(fsapi.Unauthorized,
			"another person at %s has signed in here as %s before: an administrator can free the name with %s",
			issuer, name, shell.Inline("strake user remove %s", name))
	default:
		return t.put(ctx, guestPrefix+name, mine)
	}
}

// release frees a guest's name, for DeleteUser. REQUIRES changing.
func (g Guests) release(ctx context.Context, name string) error {
	if _, ok := g.t.state().guests[name]; !ok {
		return noUser(name)
	}
	if err := g.t.retire(ctx, name); err != nil {
		return err
	}
	return g.t.drop(ctx, guestPrefix+name)
}
