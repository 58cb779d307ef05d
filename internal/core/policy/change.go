package policy

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Inherit is the value of a key that is to be taken away, so that it is inherited
// again. No value does the same.
const Inherit = "inherit"

// allKeys is the key that stands for all of them. Its only value is Inherit.
const allKeys = "all"

// Change is what is to become of a policy that may be there already: keys that are
// named are set or taken away, and all others stay as they are. The zero Change
// changes nothing.
type Change struct {
	set     Policy
	cleared []*key
}

// Replace is the change that makes a policy p, whatever it was.
func Replace(p Policy) Change {
	c := Change{set: p}
	for i := range keys {
		c.cleared = append(c.cleared, &keys[i])
	}
	return c
}

// ParseChange reads the text form of a change: that of a policy, where KEY= and
// KEY=inherit take a key away, and all=inherit takes away every key that the text
// does not set. So does a text without any key. Errors are those of Parse.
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

// Apply is p after the change.
func (c Change) Apply(p Policy) Policy {
	for _, k := range c.cleared {
		k.clear(&p)
	}
	return c.set.Or(p)
}

// Asks are the keys that must be possible for the change to be. own is the policy after
// it, and holds that with what it inherits. Where keys are taken away, the
// acknowledgement that holds now may want other copies than there are.
func (c Change) Asks(own, holds Policy) Policy {
	p := c.set
	if len(c.cleared) > 0 && !own.IsZero() {
		p.Ack = holds.Ack
	}
	return p
}
