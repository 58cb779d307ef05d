package iam

import (
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Portable is the serializable form of an identity and its policies. It is sent to the leaders of other
// metadata groups, which have no user table. It holds no secret, and does not follow later changes.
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

	// Created and Joined are the inputs of Identity.AsOf. An earlier release neither sends nor reads them.
	Created time.Time            `json:"created,omitzero"`
	Joined  map[string]time.Time `json:"joined,omitempty"` // only the groups that Shares name
}

// portableShare is the serializable form of a receivedShare.
type portableShare struct {
	Policy []byte    `json:"policy"`
	By     *Portable `json:"by,omitempty"`
	// Share is the input of Identity.Locate. An earlier release ignores it, so a bound share gives no access
	// there.
	Share Share `json:"share"`
}

// Portable returns the serializable form of the identity.
func (who *Identity) Portable() *Portable {
	p := &Portable{
		Name: who.Name, Account: who.account, Key: who.Key, IsDevice: who.IsDevice, Since: who.since,
		Uid: who.Cred.Uid, Gid: who.Cred.Gid, Groups: who.Cred.Groups,
		Created: who.proof.created, Joined: map[string]time.Time{},
	}
	for _, d := range who.policies {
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
		if at, ok := who.joined[sh.To.Group]; ok {
			p.Joined[sh.To.Group] = at
		}
	}
	if who.sessionPolicy != nil {
		p.Session = who.sessionPolicy.text
	}
	return p
}

// Identity rebuilds the identity for policy evaluation. It returns fsapi.Invalid if this release cannot parse
// one of the policies.
func (p *Portable) Identity() (who *Identity, err error) {
	who = &Identity{
		Name: p.Name, account: p.Account, Key: p.Key, IsDevice: p.IsDevice, since: p.Since,
		Cred:  &fsapi.Cred{Uid: p.Uid, Gid: p.Gid, Groups: p.Groups},
		proof: proof{created: p.Created}, joined: p.Joined,
	}
	for _, text := range p.Policies {
		d, err := ParseIdentity(text)
		if err != nil {
			return nil, err
		}
		who.policies = append(who.policies, d)
	}
	for _, sh := range p.Shares {
		one := &receivedShare{Share: sh.Share}
		if one.policy, err = parseShare(sh.Policy); err == nil && sh.By != nil {
			one.by, err = sh.By.Identity()
		}
		if err != nil {
			return nil, err
		}
		who.shares = append(who.shares, one)
	}
	if p.Session != nil {
		who.sessionPolicy, err = ParseIdentity(p.Session)
	}
	return who, err
}
