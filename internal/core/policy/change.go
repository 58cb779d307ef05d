package policy

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Inherit is the value that clears a key, so that it is inherited again. An empty value has the same effect.
const Inherit = "inherit"

// allKeys is the key that stands for all of them. Its only value is Inherit.
const allKeys = "all"

// Change is a partial update of a policy: it sets or clears the keys that it names, and leaves the others. The
// zero Change changes nothing.
type Change struct {
	set     Policy
	cleared []*key
}

// Replace returns the change that turns any policy into p.
func Replace(p Policy) Change {
	c := Change{set: p}
	for i := range keys {
		c.cleared = append(c.cleared, &keys[i])
	}
	return c
}

// ParseChange parses a change, which is written like a policy. In addition, KEY= and KEY=inherit clear a key,
// and all=inherit clears every key that the text does not set. An empty text clears all keys. Errors are as for
// Parse.
func ParseChange(text string) (Change, error) {
	var c Change
	var rest []string
	pairs := pairs(text)
	all := len(pairs) == 0
	named := map[string]bool{}
	for _, pair := range pairs {
		name, value, ok := strings.Cut(pair, "=")
		if value = strings.ToLower(value); !ok || value != "" && value != Inherit {
			rest = append(rest, pair)
			continue
		}
		if named[name] {
			return Change{}, fsapi.Errorf(fsapi.Invalid, "%s is given twice", name)
		}
		named[name] = true
		if name == allKeys && value == Inherit {
			all = true
			continue
		}
		k, err := find(name)
		if err != nil {
			return Change{}, err
		}
		c.cleared = append(c.cleared, k)
	}
	var err error
	if c.set, err = Parse(strings.Join(rest, " ")); err != nil {
		return Change{}, err
	}
	for _, k := range c.cleared {
		if k.get(&c.set) != "" {
			return Change{}, fsapi.Errorf(fsapi.Invalid, "%s is given twice", k.name)
		}
	}
	if all {
		return Replace(c.set), nil
	}
	return c, nil
}

// Apply returns p with the change applied.
func (c Change) Apply(p Policy) Policy {
	for _, k := range c.cleared {
		k.clear(&p)
	}
	return c.set.Or(p)
}

// Requirements returns the keys that the store must be able to satisfy before it accepts the change. own is the policy
// after the change, and holds is own with its inherited keys. If the change clears keys, the result includes the
// effective Ack, since the remaining copies may no longer support it.
func (c Change) Requirements(own, holds Policy) Policy {
	p := c.set
	if len(c.cleared) > 0 && !own.IsZero() {
		p.Ack = holds.Ack
	}
	return p
}
