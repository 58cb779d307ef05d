package iam

import (
	"context"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

// maxSubject is the most characters of a subject: OpenID Connect Core 1.0, section 2.
const maxSubject = 255

// GuestName is the name of a guest whom another service knows as subject, which has 1 to 255 ASCII
// characters: fsapi.Invalid. See EscapeName.
func GuestName(subject string) (string, error) {
	if subject == "" || len(subject) > maxSubject || strings.ContainsFunc(subject, func(c rune) bool { return c >= utf8.RuneSelf }) {
		return "", fsapi.Errorf(fsapi.Invalid, "%.300q cannot be a name: it must have 1 to %d ASCII characters (oidc.user_claim chooses the claim)", subject, maxSubject)
	}
	return EscapeName(subject), nil
}

// EscapeName makes any text a name that is one element of a path, no pattern and no ARN. Letters, digits and
// + = , . @ _ - : | stay; other bytes become %XX, as in a URL. So do % itself, and no two texts get one name.
func EscapeName(text string) string {
	var b strings.Builder
	for i := range len(text) {
		c := text[i]
		if (inName(rune(c)) || c == ':' || c == '|') && (i > 0 || !reserved(text)) {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}

// reserved reports whether a text means something else than a name in a path or among principals.
func reserved(text string) bool {
	return text == "." || text == ".." || strings.HasPrefix(text, "arn:")
}

// guestPrefix has the guestRecord of each name.
const guestPrefix = RecordPrefix + "guest/"

// guestRecord says whose a guest's name is.
type guestRecord struct {
	Issuer  string `json:"issuer"`
	Subject string `json:"subject"`
	Account string `json:"account"` // of the name at that time; the record ends with it
}

// Guests keeps names that people can choose at their provider from passing from one person to another, together
// with the folder and the buckets of that name.
type Guests struct{ t *Table }

// GuestsOf returns the guests of a table.
func GuestsOf(t *Table) Guests { return Guests{t} }

// Bind gives a name, as GuestName makes it, to the first subject of an issuer who uses it. It fails with
// fsapi.Unauthorized for every other, until DeleteUser frees the name. With another issuer, names are bound again.
func (g Guests) Bind(ctx context.Context, name, issuer, subject string) error {
	t := g.t
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	switch bound, mine := s.guests[name], (guestRecord{issuer, subject, s.account(name)}); {
	case bound == mine:
		return nil
	case bound.Issuer == issuer && bound.Account == mine.Account:
		return fsapi.Errorf(fsapi.Unauthorized, "another person at %s has signed in here as %s before: an administrator can free the name with %s", issuer, name, shell.Inline("strake user remove %s", name))
	default:
		return t.put(ctx, guestPrefix+name, mine)
	}
}

// release is DeleteUser for a name without a user. REQUIRES changing.
func (g Guests) release(ctx context.Context, name string) error {
	if _, ok := g.t.state().guests[name]; !ok {
		return noUser(name)
	}
	if err := g.t.retire(ctx, name); err != nil {
		return err
	}
	return g.t.drop(ctx, guestPrefix+name)
}
