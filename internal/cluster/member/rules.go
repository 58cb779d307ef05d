package member

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Rules are what the administrator has decided for the whole cluster.
type Rules struct {
	// Automatic makes invites default to full nodes. When the third node joins, Strake adds voters and a second copy.
	Automatic bool `json:"automatic,omitempty"`
	// NamedVoters is set if the administrator has chosen the voters of an automatic cluster. Strake then keeps them.
	NamedVoters bool    `json:"named_voters,omitempty"`
	OneCopy     OneCopy `json:"one_copy,omitempty"`
}

// ChoosesVoters reports whether Strake chooses the voters.
func (r Rules) ChoosesVoters() bool { return r.Automatic && !r.NamedVoters }

// OneCopy says whether a write is acknowledged while too few of the nodes that could store it are reachable
// (acknowledged data survives the loss of a minority, D14). The zero value, no choice, acts as OneCopyRefuse.
type OneCopy string

// The choices.
const (
	OneCopyAccept OneCopy = "accept"
	OneCopyRefuse OneCopy = "refuse"
)

// ParseOneCopy parses "accept" or "refuse", and returns fsapi.Invalid otherwise.
func ParseOneCopy(text string) (OneCopy, error) {
	if c := OneCopy(text); c == OneCopyAccept || c == OneCopyRefuse {
		return c, nil
	}
	return "", fsapi.Errorf(fsapi.Invalid, "%q is not a choice for writes with one copy: want accept or refuse", text)
}

// Rules returns the cluster's rules, or the zero Rules if there is no cluster.
func (t *Table) Rules() Rules { return t.record().Rules }

// ChangeRules changes the rules.
func (t *Table) ChangeRules(ctx context.Context, fn func(*Rules)) error {
	return t.updateRecord(ctx, func(r *tableRecord) error {
		fn(&r.Rules)
		return nil
	})
}

// MakeAutomatic lets Strake choose voters and copies. Storage nodes that already have the keys, or are listed in
// trust, become full nodes.
func (t *Table) MakeAutomatic(ctx context.Context, trust []NodeID) error {
	return t.updateRecord(ctx, func(r *tableRecord) error {
		r.Rules.Automatic, r.Rules.NamedVoters = true, false
		for i := range r.Members {
			if m := &r.Members[i]; m.Role == RoleStorage && (m.Trusted() || slices.Contains(trust, m.NodeID)) {
				m.Role, m.Keyless = RoleFull, false
			}
		}
		return nil
	})
}
