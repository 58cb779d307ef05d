package iam

import (
	"strings"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/namekey"
)

// arnPrefix precedes the bucket name in a resource ARN.
const arnPrefix = "arn:aws:s3:::"

// Request is the input of policy evaluation.
type Request struct {
	Action string // such as s3:GetObject
	// Resource is BUCKET or BUCKET/KEY, or empty for an action that concerns no bucket.
	Resource string
	// Context maps lower-case condition keys to their values. aws:currenttime and aws:epochtime default to the
	// time of the evaluation.
	Context map[string][]string
}

// Effect is the result of evaluating one policy for a request.
type Effect int

// The effects.
const (
	Silent  Effect = iota // no statement matches (AWS's implicit deny)
	Allowed               // an Allow matches, and no Deny does
	Denied                // a Deny matches
)

// decide evaluates the policy for a request. A nil policy is Silent.
func (d *Document) decide(who *Identity, r *Request) Effect {
	if d == nil {
		return Silent
	}
	effect := Silent
	for i := range d.statements {
		s := &d.statements[i]
		if effect == Allowed && s.allow || !d.appliesTo(s, who) || !s.holds(who, r) {
			continue
		}
		if !s.allow {
			return Denied
		}
		effect = Allowed
	}
	return effect
}

func (s *statement) holds(who *Identity, r *Request) bool {
	action := strings.ToLower(r.Action)
	if !s.actions.match(func(p string) bool { return wildcardMatch(p, action) }) {
		return false
	}
	arn := arnPrefix + r.Resource
	if !s.resources.match(func(p string) bool { return p == "*" || s.matchesResource(who.expandVariables(p, r), arn) }) {
		return false
	}
	for i := range s.conditions {
		if !s.conditions[i].holds(who, r) {
			return false
		}
	}
	return true
}

// matchesResource reports whether an entry of the statement's resources matches arn. An entry that restricts does so however the
// accents are encoded, even in a path that mixes the forms.
func (s *statement) matchesResource(pattern, arn string) bool {
	restricts := s.allow == s.resources.not
	return wildcardMatch(pattern, arn) || restricts && wildcardMatch(namekey.Normal(pattern), namekey.Normal(arn))
}

func (n *patternList) match(one func(pattern string) bool) bool {
	for _, p := range n.list {
		if one(p) {
			return !n.not
		}
	}
	return n.not
}

// wildcardMatch reports whether text matches a pattern in which * matches any sequence and ? any one rune. It
// backtracks only to the last *, so its time is bounded by the product of the two lengths.
func wildcardMatch(pattern, text string) bool {
	p, t, star, mark := 0, 0, -1, 0
	for t < len(text) {
		switch {
		case p < len(pattern) && pattern[p] == '*':
			star, mark = p, t
			p++
		case p < len(pattern) && pattern[p] == '?':
			p++
			t += width(text[t:])
		case p < len(pattern) && isEscaped(pattern, p, text[t]):
			p += 3
			t++
		case p < len(pattern) && pattern[p] == text[t]:
			p++
			t++
		case star >= 0:
			mark += width(text[mark:])
			p, t = star+1, mark
		default:
			return false
		}
	}
	return strings.Trim(pattern[p:], "*") == ""
}

// width returns the length in bytes of the first rune of text.
func width(text string) int {
	_, n := utf8.DecodeRuneInString(text)
	return n
}

// isEscaped reports whether pattern has the escaped character c at offset p.
func isEscaped(pattern string, p int, c byte) bool {
	return pattern[p] == escapeByte && p+2 < len(pattern) && pattern[p+1] == escapeByte && pattern[p+2] == c
}

// escapeByte, written twice, makes the next character of a pattern literal. NUL occurs in no name.
const escapeByte = 0

// expandVariables substitutes policy variables such as ${aws:username}. It escapes wildcards in the values, so
// that a * in a user name matches only itself. ${KEY, 'TEXT'} gives a default for a missing key. If a variable
// has no single value and no default applies, the result matches nothing.
func (who *Identity) expandVariables(pattern string, r *Request) string {
	if !strings.Contains(pattern, "${") {
		return pattern
	}
	var b strings.Builder
	for {
		before, rest, ok := strings.Cut(pattern, "${")
		name, after, closed := strings.Cut(rest, "}")
		if !ok || !closed {
			b.WriteString(pattern)
			return b.String()
		}
		b.WriteString(before)
		value := name // ${*}, ${?} and ${$} are these characters
		if name != "*" && name != "?" && name != "$" {
			key, instead, has := strings.Cut(name, ",")
			vs := who.context(strings.ToLower(strings.TrimSpace(key)), r)
			switch instead = strings.TrimSpace(instead); {
			case len(vs) == 1:
				value = vs[0]
			case len(vs) == 0 && has:
				value = strings.TrimSuffix(strings.TrimPrefix(instead, "'"), "'")
			default:
				return string([]byte{escapeByte}) // matches nothing
			}
		}
		for i := range len(value) {
			if c := value[i]; c == '*' || c == '?' {
				b.WriteByte(escapeByte)
				b.WriteByte(escapeByte)
			}
			b.WriteByte(value[i])
		}
		pattern = after
	}
}

// appliesTo reports whether a statement's Principal or NotPrincipal element covers the user. If the policy
// predates the deletion of an earlier user of the name, the name still counts where it restricts, but not where
// it would give access.
func (d *Document) appliesTo(s *statement, who *Identity) bool {
	if s.principals == nil {
		return true
	}
	nameIsCurrent := who.since.IsZero() || d.written.After(who.since)
	matchRestricts := s.allow == s.principals.not // as in a Deny with a Principal
	if nameIsCurrent || matchRestricts {
		return s.principals.match(who.isPrincipal)
	}
	return s.principals.match(func(p string) bool { return p == "*" || p == who.ID() })
}

// isPrincipal reports whether p, an entry of a Principal element, matches the identity.
func (who *Identity) isPrincipal(p string) bool {
	if p == "*" {
		return true
	}
	if who.Name == "" {
		return false
	}
	return p == who.Name || p == who.ID() || strings.HasPrefix(p, "arn:aws:iam:") && strings.HasSuffix(p, ":user/"+who.Name)
}
