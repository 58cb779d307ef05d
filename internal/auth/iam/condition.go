package iam

import (
	"cmp"
	"encoding/base64"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// condition is one test in a statement's Condition element: an operator, a key and the values to compare with.
type condition struct {
	key      string // in lower case
	operator string // as it is written
	values   []string
	op       operator
	negate   bool
	// ifExists is the operator suffix IfExists: the condition holds if the request lacks the key.
	ifExists  bool
	null      bool   // the operator Null
	qualifier string // "all" or "any": the qualifier ForAllValues or ForAnyValue
}

// operator is a condition operator. holds compares a value of the request with one of the policy. check
// validates a policy value during parsing, and may be nil.
type operator struct {
	holds    func(have, want string) bool
	check    func(want string) bool
	compares valueType
	patterns bool // values of the policy are patterns
}

func equal(have, want string) bool { return have == want }

func operators() map[string]operator {
	number := func(cmp func(a, b float64) bool) operator {
		return operator{
			holds: func(have, want string) bool {
				a, err := strconv.ParseFloat(have, 64)
				b, err2 := strconv.ParseFloat(want, 64)
				return err == nil && err2 == nil && cmp(a, b)
			},
			check:    func(want string) bool { _, err := strconv.ParseFloat(want, 64); return err == nil },
			compares: typeNumber,
		}
	}
	date := func(cmp func(a, b time.Time) bool) operator {
		return operator{
			holds: func(have, want string) bool {
				a, ok := parseDate(have)
				b, ok2 := parseDate(want)
				return ok && ok2 && cmp(a, b)
			},
			check:    func(want string) bool { _, ok := parseDate(want); return ok },
			compares: typeDate,
		}
	}
	return map[string]operator{
		"StringEquals":             {holds: equal},
		"StringEqualsIgnoreCase":   {holds: strings.EqualFold},
		"StringLike":               {patterns: true, holds: func(have, want string) bool { return wildcardMatch(want, have) }},
		"ArnEquals":                {patterns: true, holds: sameARN},
		"ArnLike":                  {patterns: true, holds: sameARN},
		"Bool":                     {holds: strings.EqualFold, check: isBool, compares: typeBool},
		"BinaryEquals":             {holds: equal, check: func(want string) bool { _, err := base64.StdEncoding.DecodeString(want); return err == nil }},
		"IpAddress":                {holds: inNetwork, compares: typeAddress, check: func(want string) bool { _, ok := parseNetwork(want); return ok }},
		"NumericEquals":            number(func(a, b float64) bool { return a == b }),
		"NumericLessThan":          number(func(a, b float64) bool { return a < b }),
		"NumericLessThanEquals":    number(func(a, b float64) bool { return a <= b }),
		"NumericGreaterThan":       number(func(a, b float64) bool { return a > b }),
		"NumericGreaterThanEquals": number(func(a, b float64) bool { return a >= b }),
		"DateEquals":               date(time.Time.Equal),
		"DateLessThan":             date(time.Time.Before),
		"DateLessThanEquals":       date(func(a, b time.Time) bool { return !a.After(b) }),
		"DateGreaterThan":          date(time.Time.After),
		"DateGreaterThanEquals":    date(func(a, b time.Time) bool { return !a.Before(b) }),
	}
}

// negated maps each negated operator to its positive form.
func negated() map[string]string {
	return map[string]string{
		"StringNotEquals": "StringEquals", "StringNotEqualsIgnoreCase": "StringEqualsIgnoreCase", "StringNotLike": "StringLike",
		"ArnNotEquals": "ArnEquals", "ArnNotLike": "ArnLike", "NotIpAddress": "IpAddress",
		"NumericNotEquals": "NumericEquals", "DateNotEquals": "DateEquals",
	}
}

// sameARN matches an ARN against a pattern, component by component. A * matches a colon only in the last of the
// six components.
func sameARN(have, want string) bool {
	parts, patterns := strings.SplitN(have, ":", 6), strings.SplitN(want, ":", 6)
	if want == "*" {
		return true
	}
	if len(parts) != len(patterns) {
		return false
	}
	for i := range parts {
		if !wildcardMatch(patterns[i], parts[i]) {
			return false
		}
	}
	return true
}

func isBool(s string) bool { return strings.EqualFold(s, "true") || strings.EqualFold(s, "false") }

// parseDate parses a date in a policy: RFC 3339, a day, or Unix seconds.
func parseDate(s string) (time.Time, bool) {
	for _, form := range []string{time.RFC3339, "2006-01-02T15:04Z", "2006-01-02"} {
		if t, err := time.Parse(form, s); err == nil {
			return t, true
		}
	}
	n, err := strconv.ParseInt(s, 10, 64)
	return time.Unix(n, 0), err == nil
}

func parseNetwork(s string) (netip.Prefix, bool) {
	if p, err := netip.ParsePrefix(s); err == nil {
		return p.Masked(), true
	}
	a, err := netip.ParseAddr(s)
	if err != nil {
		return netip.Prefix{}, false
	}
	return netip.PrefixFrom(a, a.BitLen()), true
}

func inNetwork(have, want string) bool {
	a, err := netip.ParseAddr(have)
	n, ok := parseNetwork(want)
	return err == nil && ok && n.Contains(a.Unmap())
}

func readConditions(raw map[string]map[string]Strings) ([]condition, error) {
	ops, not := operators(), negated()
	var list []condition
	for written, keys := range raw {
		name, c := written, condition{operator: written}
		if rest, ok := strings.CutPrefix(name, "ForAllValues:"); ok {
			name, c.qualifier = rest, "all"
		} else if rest, ok := strings.CutPrefix(name, "ForAnyValue:"); ok {
			name, c.qualifier = rest, "any"
		}
		name, c.ifExists = strings.CutSuffix(name, "IfExists")
		if positive, ok := not[name]; ok {
			name, c.negate = positive, true
		}
		op, ok := ops[name]
		if c.null = name == "Null" && !c.ifExists; c.null {
			op, ok = operator{check: isBool}, true
		}
		if !ok {
			return nil, fsapi.Errorf(fsapi.Invalid, "there is no condition operator %q", written)
		}
		c.op = op
		c.op.compares = cmp.Or(op.compares, typeText)
		for key, values := range keys {
			if len(values) == 0 {
				return nil, fsapi.Errorf(fsapi.Invalid, "the condition %s has no value for %s", written, key)
			}
			for _, v := range values {
				if op.check != nil && !op.check(v) {
					return nil, fsapi.Errorf(fsapi.Invalid, "%q is not a valid value for the condition operator %s", v, written)
				}
			}
			one := c
			one.key, one.values = strings.ToLower(key), values
			if one.key == principalARNKey {
				for i := range values {
					values[i] = withoutAccount(values[i])
				}
			}
			list = append(list, one)
		}
	}
	slices.SortFunc(list, func(a, b condition) int { // so that Flaws names the same one each time
		return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.operator, b.operator))
	})
	return list, nil
}

func (c *condition) holds(who *Identity, r *Request) bool {
	have := who.context(c.key, r)
	switch {
	case len(have) == 0:
		return c.holdsWithoutKey()
	case c.null:
		return !c.holdsWithoutKey()
	case c.qualifier == "any" || c.qualifier == "" && !c.negate:
		return slices.ContainsFunc(have, func(h string) bool { return c.holdsFor(who, r, h) })
	}
	for _, h := range have {
		if !c.holdsFor(who, r, h) {
			return false
		}
	}
	return true
}

// holdsWithoutKey reports whether the condition holds for a request that lacks its key.
func (c *condition) holdsWithoutKey() bool {
	if c.null {
		return strings.EqualFold(c.values[0], "true")
	}
	// ForAnyValue needs a value, even with IfExists or a negated operator.
	return c.qualifier == "all" || c.qualifier == "" && (c.ifExists || c.negate)
}

// holdsFor reports whether the condition holds for one value of the request.
func (c *condition) holdsFor(who *Identity, r *Request, have string) bool {
	for _, want := range c.values {
		want = who.expandVariables(want, r)
		if !c.op.patterns {
			want = strings.ReplaceAll(want, string([]byte{escapeByte, escapeByte}), "")
		}
		if c.op.holds(have, want) {
			return !c.negate
		}
	}
	return c.negate
}
