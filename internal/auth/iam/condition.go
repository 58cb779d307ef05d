package iam

import (
	"encoding/base64"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// condition is one key of a Condition with its operator.
type condition struct {
	key    string // in lower case
	values []string
	op     operator
	negate bool
	// exists: the condition holds where the request does not have the key.
	exists bool
	null   bool   // the operator Null
	every  string // "all" or "any": the qualifier ForAllValues or ForAnyValue
}

// operator compares a value of the request with one of the policy. check refuses values of
// a policy that it cannot compare with; nil takes all.
type operator struct {
	holds    func(have, want string) bool
	check    func(want string) bool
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
			check: func(want string) bool { _, err := strconv.ParseFloat(want, 64); return err == nil },
		}
	}
	date := func(cmp func(a, b time.Time) bool) operator {
		return operator{
			holds: func(have, want string) bool {
				a, ok := moment(have)
				b, ok2 := moment(want)
				return ok && ok2 && cmp(a, b)
			},
			check: func(want string) bool { _, ok := moment(want); return ok },
		}
	}
	return map[string]operator{
		"StringEquals":             {holds: equal},
		"StringEqualsIgnoreCase":   {holds: strings.EqualFold},
		"StringLike":               {patterns: true, holds: func(have, want string) bool { return like(want, have) }},
		"ArnEquals":                {patterns: true, holds: sameARN},
		"ArnLike":                  {patterns: true, holds: sameARN},
		"Bool":                     {holds: strings.EqualFold, check: isBool},
		"BinaryEquals":             {holds: equal, check: func(want string) bool { _, err := base64.StdEncoding.DecodeString(want); return err == nil }},
		"IpAddress":                {holds: within, check: func(want string) bool { _, ok := network(want); return ok }},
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

// negated are the operators that hold where another does not.
func negated() map[string]string {
	return map[string]string{
		"StringNotEquals": "StringEquals", "StringNotEqualsIgnoreCase": "StringEqualsIgnoreCase", "StringNotLike": "StringLike",
		"ArnNotEquals": "ArnEquals", "ArnNotLike": "ArnLike", "NotIpAddress": "IpAddress",
		"NumericNotEquals": "NumericEquals", "DateNotEquals": "DateEquals",
	}
}

// sameARN compares ARNs part by part: a * does not reach beyond a colon, but in the last of
// the six parts.
func sameARN(have, want string) bool {
	parts, patterns := strings.SplitN(have, ":", 6), strings.SplitN(want, ":", 6)
	if want == "*" {
		return true
	}
	if len(parts) != len(patterns) {
		return false
	}
	for i := range parts {
		if !like(patterns[i], parts[i]) {
			return false
		}
	}
	return true
}

func isBool(s string) bool { return strings.EqualFold(s, "true") || strings.EqualFold(s, "false") }

// moment reads a date as policies have it: RFC 3339, a day, or seconds since 1970.
func moment(s string) (time.Time, bool) {
	for _, form := range []string{time.RFC3339, "2006-01-02T15:04Z", "2006-01-02"} {
		if t, err := time.Parse(form, s); err == nil {
			return t, true
		}
	}
	n, err := strconv.ParseInt(s, 10, 64)
	return time.Unix(n, 0), err == nil
}

func network(s string) (netip.Prefix, bool) {
	if p, err := netip.ParsePrefix(s); err == nil {
		return p.Masked(), true
	}
	a, err := netip.ParseAddr(s)
	if err != nil {
		return netip.Prefix{}, false
	}
	return netip.PrefixFrom(a, a.BitLen()), true
}

func within(have, want string) bool {
	a, err := netip.ParseAddr(have)
	n, ok := network(want)
	return err == nil && ok && n.Contains(a.Unmap())
}

func readConditions(raw map[string]map[string]Strings) ([]condition, error) {
	ops, not := operators(), negated()
	var list []condition
	for written, keys := range raw {
		name, c := written, condition{}
		if rest, ok := strings.CutPrefix(name, "ForAllValues:"); ok {
			name, c.every = rest, "all"
		} else if rest, ok := strings.CutPrefix(name, "ForAnyValue:"); ok {
			name, c.every = rest, "any"
		}
		name, c.exists = strings.CutSuffix(name, "IfExists")
		if positive, ok := not[name]; ok {
			name, c.negate = positive, true
		}
		op, ok := ops[name]
		if c.null = name == "Null" && !c.exists; c.null {
			op, ok = operator{check: isBool}, true
		}
		if !ok {
			return nil, fsapi.Errorf(fsapi.Invalid, "there is no condition operator %q", written)
		}
		c.op = op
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
			list = append(list, one)
		}
	}
	return list, nil
}

func (c *condition) holds(who *Identity, r *Request) bool {
	have := who.context(c.key, r)
	switch {
	case c.null:
		return strings.EqualFold(c.values[0], "true") == (len(have) == 0)
	case len(have) == 0: // ForAnyValue wants one, whatever else is said
		return c.every == "all" || c.every == "" && (c.exists || c.negate)
	case c.every == "any" || c.every == "" && !c.negate:
		return slices.ContainsFunc(have, func(h string) bool { return c.one(who, r, h) })
	}
	for _, h := range have {
		if !c.one(who, r, h) {
			return false
		}
	}
	return true
}

// one reports whether the condition holds for one value of the request.
func (c *condition) one(who *Identity, r *Request, have string) bool {
	for _, want := range c.values {
		want = who.fill(want, r)
		if !c.op.patterns {
			want = strings.ReplaceAll(want, string([]byte{mark0, mark0}), "")
		}
		if c.op.holds(have, want) {
			return !c.negate
		}
	}
	return c.negate
}
