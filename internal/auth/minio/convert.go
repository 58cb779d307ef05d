package minio

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Options of Read.
type Options struct {
	// RootUser names MinIO's root user, whom exports omit. If it is empty, the root user's service accounts are
	// skipped. If RootSecret is empty, the root user gets no key.
	RootUser, RootSecret string
	Uid, Gid             uint32 // the POSIX ids of all imported users
}

// renamePrefix is added to imported names that collide with Strake's own.
const renamePrefix = "minio-"

// readWrite is the one built-in policy that means the same in MinIO and Strake.
const readWrite = "readwrite"

// converter turns an export into an import.
type converter struct {
	*export
	o   Options
	out iam.Import

	policyNames map[string]string // from MinIO's name to Strake's
	usesName    map[string]bool   // the policies, by Strake's name, that mention aws:username
	groupsOf    map[string][]string
}

// Read translates the zip file of 'mc admin cluster iam export', or returns fsapi.Invalid. The result does not
// depend on the order in which MinIO wrote the items, so a repeated import finds them unchanged.
func Read(file []byte, o Options) (*iam.Import, error) {
	e, err := readExport(file)
	if err != nil {
		return nil, err
	}
	if _, ok := e.users[o.RootUser]; ok {
		return nil, fsapi.Errorf(fsapi.Invalid, "%s is an ordinary user in the export: the root user is the one in MINIO_ROOT_USER", o.RootUser)
	}
	if o.RootUser == "" && o.RootSecret != "" {
		return nil, fsapi.Errorf(fsapi.Invalid, "the root user's secret needs the root user's name")
	}
	c := &converter{export: e, o: o, policyNames: map[string]string{}, usesName: map[string]bool{}, groupsOf: map[string][]string{}}
	each(e.policies, c.addPolicy)
	each(e.groups, c.addGroup)
	each(e.users, c.addUser)
	c.addRoot()
	each(e.accounts, c.addAccount)
	c.addExternal()
	return &c.out, nil
}

func each[T any](m map[string]T, fn func(name string)) {
	for _, name := range slices.Sorted(maps.Keys(m)) {
		fn(name)
	}
}

func ourName(name string) string {
	if iam.Importable(name) {
		return name
	}
	return iam.EscapeName(name)
}

// userName returns the imported name of a user. "admin" is renamed, because Strake's first start creates that
// user.
func userName(name string) string {
	if name == iam.Administrator {
		return renamePrefix + name
	}
	return ourName(name)
}

func (c *converter) addPolicy(name string) {
	p := iam.ImportedPolicy{Name: ourName(name)}
	p.Text, p.Remarks = translate(c.policies[name])
	if name == readWrite && string(p.Text) == everything {
		c.policyNames[name] = name
		return
	}
	if iam.Builtin(name) || name == iam.PrivateFolder {
		p.Name = renamePrefix + name
		p.Notes = append(p.Notes, fmt.Sprintf("this is MinIO's %s: Strake's own policy of that name allows other things", name))
	}
	c.policyNames[name], c.usesName[p.Name] = p.Name, bytes.Contains(p.Text, []byte(userKey))
	c.out.Policies = append(c.out.Policies, p)
}

// mapped returns Strake's names for the policies of a mapping, and notes missing policies in r.
func (c *converter) mapped(m mapping, r *iam.Remarks) (names []string) {
	for name := range strings.SplitSeq(m.Policy, ",") {
		name = strings.TrimSpace(name)
		if ours, ok := c.policyNames[name]; ok {
			names = append(names, ours)
		} else if name != "" {
			r.Notes = append(r.Notes, fmt.Sprintf("its policy %s does not exist in MinIO", name))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func (c *converter) addGroup(name string) {
	g := iam.ImportedGroup{Group: iam.Group{Name: ourName(name)}}
	g.Policies = c.mapped(c.groupPolicies[name], &g.Remarks)
	if !c.groups[name].Status.enabled() {
		g.Policies, g.Notes = nil, append(g.Notes, "it is disabled in MinIO, so it gets no policies")
	}
	for _, member := range c.groups[name].Members {
		c.groupsOf[member] = append(c.groupsOf[member], name)
	}
	c.out.Groups = append(c.out.Groups, g)
}

func (c *converter) newUser(name string) iam.ImportedUser {
	u := iam.ImportedUser{User: iam.User{Name: userName(name), Uid: c.o.Uid, Gid: c.o.Gid}}
	if u.Name != name {
		u.Notes = append(u.Notes, fmt.Sprintf("this is MinIO's user %s, whose access key keeps its id", name))
	}
	return u
}

func (c *converter) addUser(name string) {
	u := c.newUser(name)
	u.Disabled = !c.users[name].Status.enabled()
	u.Policies = c.mapped(c.userPolicies[name], &u.Remarks)
	all := slices.Clone(u.Policies)
	for _, g := range slices.Compact(c.groupsOf[name]) {
		u.Groups, all = append(u.Groups, ourName(g)), append(all, c.mapped(c.groupPolicies[g], new(iam.Remarks))...)
		if !c.groups[g].Status.enabled() {
			u.Disabled = true
			u.Notes = append(u.Notes, fmt.Sprintf("disabled, as MinIO refuses all members of the disabled group %s", g))
		}
	}
	if u.Name != name && slices.ContainsFunc(all, func(p string) bool { return c.usesName[p] }) {
		u.Obstacle = otherName
	}
	c.out.Users = append(c.out.Users, u)
	c.addOwnKey(name, c.users[name].SecretKey)
}

const otherName = "the user has another name here, and a policy with ${" + userKey + "} would mean other paths: write the name into the policy"

func (c *converter) addOwnKey(name, secret string) {
	c.out.Keys = append(c.out.Keys, iam.ImportedKey{AccessKey: iam.AccessKey{ID: name, User: userName(name), Secret: secret}})
}

func (c *converter) addRoot() {
	if c.o.RootUser == "" {
		return
	}
	u := c.newUser(c.o.RootUser)
	u.Policies, u.Notes = []string{readWrite}, append(u.Notes, "MinIO's root user may use all buckets, and does not administer Strake")
	if !slices.ContainsFunc(slices.Collect(maps.Values(c.accounts)), func(a serviceAccount) bool { return a.Parent == c.o.RootUser }) {
		u.Notes = append(u.Notes, "no service account in the export belongs to this user: check that the name is the one in MINIO_ROOT_USER")
	}
	u.Optional = true
	c.out.Users = append(c.out.Users, u)
	if c.o.RootSecret != "" {
		c.addOwnKey(c.o.RootUser, c.o.RootSecret)
		c.out.Keys[len(c.out.Keys)-1].Optional = true
	}
}

func (c *converter) addAccount(id string) {
	a := c.accounts[id]
	k := iam.ImportedKey{AccessKey: iam.AccessKey{
		ID: id, User: userName(a.Parent), Secret: a.SecretKey, Note: strings.Trim(a.Name+": "+a.Description, ": "),
		Expires: a.expires(), Disabled: !a.Status.enabled(),
	}}
	if own := a.policy(); own != nil {
		k.Policy, k.Remarks = translate(own)
		if k.User != a.Parent && bytes.Contains(k.Policy, []byte(userKey)) {
			k.Obstacle = otherName
		}
	}
	if _, ok := c.users[a.Parent]; !ok && a.Parent != c.o.RootUser {
		k.Obstacle = fmt.Sprintf("its user %s is not in the export. If that is MinIO's root user, name it with --root-user. "+
			"Users of LDAP and OpenID Connect cannot have access keys here", a.Parent)
	}
	c.out.Keys = append(c.out.Keys, k)
}

// addExternal reports as skipped the users and groups that MinIO knew only through LDAP or OpenID Connect.
func (c *converter) addExternal() {
	why := func(m mapping) iam.Remarks {
		return iam.Remarks{Obstacle: "it is known through LDAP or OpenID Connect only: have the provider's token name its policies (" + m.Policy + ")"}
	}
	each(c.externalPolicies, func(name string) {
		if _, ok := c.users[name]; !ok && name != c.o.RootUser && c.externalPolicies[name].Policy != "" {
			c.out.Users = append(c.out.Users, iam.ImportedUser{User: iam.User{Name: userName(name)}, Remarks: why(c.externalPolicies[name])})
		}
	})
	each(c.groupPolicies, func(name string) {
		if _, ok := c.groups[name]; !ok && c.groupPolicies[name].Policy != "" {
			c.out.Groups = append(c.out.Groups, iam.ImportedGroup{Group: iam.Group{Name: ourName(name)}, Remarks: why(c.groupPolicies[name])})
		}
	})
}
