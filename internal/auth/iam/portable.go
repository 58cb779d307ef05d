package iam

import (
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Portable is an identity with its policies, for a server that has no table of users: the leader
// of a further metadata group. It holds no secret, and does not follow later changes.
type Portable struct {
	Name     string          `json:"name"`
	Account  string          `json:"account"`
	Key      string          `json:"key,omitempty"`
	IsDevice bool            `json:"device,omitempty"`
	Since    time.Time       `json:"since,omitzero"`
	Uid      uint32          `json:"uid"`
	Gid      uint32          `json:"gid"`
	Groups   []uint32        `json:"groups,omitempty"`
	Policies [][]byte        `json:"policies,omitempty"`
	Session  []byte          `json:"session,omitempty"` // the policy of temporary credentials
	Shares   []portableShare `json:"shares,omitempty"`
}

// portableShare is the policy of a share, and the member who must be allowed, too.
type portableShare struct {
	Policy []byte    `json:"policy"`
	By     *Portable `json:"by,omitempty"`
	// Share is what Identity.Locate needs. An earlier release ignores it, and allows nothing by a bound share.
	Share Share `json:"share"`
}

// Portable is the identity as it is now.
func (who *Identity) Portable() *Portable {
	p := &Portable{Name: who.Name, Account: who.account, Key: who.Key, IsDevice: who.IsDevice, Since: who.since, Uid: who.Cred.Uid, Gid: who.Cred.Gid, Groups: who.Cred.Groups}
	for _, d := range who.docs {
		if d != nil {
			p.Policies = append(p.Policies, d.text)
		}
	}
	for _, sh := range who.shares {
		one := portableShare{Policy: sh.policy.text, Share: sh.Share}
		if sh.by != nil {
			one.By = sh.by.Portable()
		}
		p.Shares = append(p.Shares, one)
	}
	if who.session != nil {
		p.Session = who.session.text
	}
	return p
}

// Identity decides as the identity that p was made of. fsapi.Invalid for a policy that this
// version does not understand.
func (p *Portable) Identity() (who *Identity, err error) {
	who = &Identity{Name: p.Name, account: p.Account, Key: p.Key, IsDevice: p.IsDevice, since: p.Since, Cred: &fsapi.Cred{Uid: p.Uid, Gid: p.Gid, Groups: p.Groups}}
	for _, text := range p.Policies {
		d, err := ParseIdentity(text)
		if err != nil {
			return nil, err
		}
		who.docs = append(who.docs, d)
	}
	for _, sh := range p.Shares {
		one := &received{Share: sh.Share}
		if one.policy, err = ParseIdentity(sh.Policy); err == nil && sh.By != nil {
			one.by, err = sh.By.Identity()
		}
		if err != nil {
			return nil, err
		}
		who.shares = append(who.shares, one)
	}
	if p.Session != nil {
		who.session, err = ParseIdentity(p.Session)
	}
	return who, err
}
