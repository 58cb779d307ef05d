package iam

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/fsapi"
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
