package main

import (
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type userCmd struct {
	Create userCreateCmd `cmd:"" help:"Create a user: for a program, with an access key that is shown once, or with --person for a person."`
	Passwd userPasswdCmd `cmd:"" help:"Change a password."`
	Import userImportCmd `cmd:"" help:"Import the users, groups, access keys and policies of a MinIO."`
	List   userListCmd   `cmd:"" help:"List users."`
	Show   userShowCmd   `cmd:"" help:"Show a user, with access keys."`
	Set    userSetCmd    `cmd:"" help:"Change a user's groups, policies, uid or gid; disable or enable a user."`
	Remove userRemoveCmd `cmd:"" help:"Remove a user with all access keys. Files stay."`

	ResetSecondFactor userResetSecondFactorCmd `cmd:"" help:"Remove the second factor of a user who has lost it. Run it on the server."`
}

type userCreateCmd struct {
	Name   string `arg:"" help:"Name: letters, digits and + = , . @ _ -. A person may have others: Jürgen becomes the user juergen, and signs in with either."`
	Person bool   `help:"Create a person: a user with a password and a private folder."`

	personFlags  `group:"With --person:"`
	programFlags `group:"Without --person:"`
}

type programFlags struct {
	UID    *uint32  `name:"uid" help:"Uid of the user (default: that of the server's process). On a server that runs as root this is 0: such a user bypasses file permissions, and only access policies limit them." placeholder:"N"`
	GID    *uint32  `name:"gid" help:"Gid of the user (default: that of the server's process)." placeholder:"N"`
	Group  []string `help:"Group to join; may be given several times." placeholder:"GROUP"`
	Policy []string `help:"Access policy of the user, such as readonly, readwrite or admin; may be given several times." placeholder:"POLICY"`
	NoKey  bool     `help:"Make no access key."`
}

// Validate is called by the parser. It refuses the flags of the other kind of user.
func (c *userCreateCmd) Validate() error {
	switch {
	case c.Person && !reflect.ValueOf(c.programFlags).IsZero():
		return errors.New("--uid, --gid, --group, --policy and --no-key do not go with --person: create the person, then use 'strake user set'")
	case !c.Person && c.personFlags != personFlags{}:
		return errors.New("--quota, --admin, --keep-folder and --password-file need --person")
	}
	return nil
}

func (c *userCreateCmd) Run(g *globals) error {
	if c.Person {
		return c.createPerson(g, c.Name)
	}
	return report(g, apiv1.CreateUser, api.UserCreate{
		Name: c.Name, UID: c.UID, GID: c.GID, Groups: c.Group, Policies: c.Policy, NoKey: c.NoKey,
	}, func(w io.Writer, u api.UserCreated) {
		fmt.Fprintf(w, "made user %s, who is uid %d and gid %d on files\n", u.User.Name, u.User.UID, u.User.GID)
		if len(u.User.Policies)+len(u.User.Groups) == 0 {
			fmt.Fprintf(w, "no policy allows %s anything yet: %s\n", u.User.Name, g.advice("strake user set %s --policy readwrite", u.User.Name))
		}
		if u.Key != nil {
			printSecret(w, *u.Key)
		}
	})
}

// printSecret prints a new access key with its secret.
func printSecret(w io.Writer, k api.AccessKey) {
	fmt.Fprintf(w, "access key  %s\nsecret      %s\nThe secret is not shown again.\n", k.ID, k.Secret)
}

type userListCmd struct{}

func (c *userListCmd) Run(g *globals) error {
	return report(g, apiv1.ListUsers, api.Empty{}, func(w io.Writer, l api.Users) {
		var t [][]any
		for _, u := range l.Users {
			t = append(t, []any{u.Name, u.UID, u.GID, joined(u.Groups), joined(u.Policies), u.KeyCount, disabledText(u.Disabled)})
		}
		rows(w, []any{"USER", "UID", "GID", "GROUPS", "POLICIES", "KEYS", ""}, t)
	})
}

// joined formats a list for a table cell.
func joined(list []string) string {
	if len(list) == 0 {
		return "-"
	}
	return strings.Join(list, " ")
}

func disabledText(disabled bool) string {
	if disabled {
		return "disabled"
	}
	return ""
}

type userShowCmd struct {
	Name string `arg:"" help:"Name of the user."`
}

// userWithKeys is the JSON output of 'strake user show'.
type userWithKeys struct {
	api.User
	AccessKeys []api.AccessKey `json:"access_keys"` // replaces the count of keys in api.User
}

func (c *userShowCmd) Run(g *globals) error {
	u, err := client.Invoke(g.ctx, g.client(), apiv1.ShowUser, api.Named{Name: c.Name})
	if err != nil {
		return err
	}
	k, err := client.Invoke(g.ctx, g.client(), apiv1.ListAccessKeys, api.AccessKeysReq{User: c.Name})
	if err != nil {
		return err
	}
	return g.out.value(userWithKeys{u, k.Keys}, func(w io.Writer) {
		fmt.Fprintf(w, "user      %s\non files  uid %d, gid %d\ngroups    %s\npolicies  %s\ncreated   %s\n",
			strings.TrimSpace(u.Name+" "+disabledText(u.Disabled)), u.UID, u.GID, joined(u.Groups), joined(u.Policies), when(u.Created))
		if u.SecondFactor {
			fmt.Fprintln(w, "sign-in   password and second factor")
		}
		fmt.Fprintln(w)
		printAccessKeys(w, k.Keys)
	})
}

type userSetCmd struct {
	Name     string   `arg:"" help:"Name of the user."`
	UID      *uint32  `name:"uid" help:"New uid. Existing files keep their owner." placeholder:"N"`
	GID      *uint32  `name:"gid" help:"New gid." placeholder:"N"`
	Group    []string `help:"Additional group to join; may be given several times." placeholder:"GROUP"`
	NoGroup  []string `help:"Group to leave; may be given several times." placeholder:"GROUP"`
	Policy   []string `help:"Access policy to add; may be given several times." placeholder:"POLICY"`
	NoPolicy []string `help:"Access policy to remove; may be given several times." placeholder:"POLICY"`
	Disable  bool     `help:"Disable the user." xor:"able"`
	Enable   bool     `help:"Enable the user." xor:"able"`
}

func (c *userSetCmd) Run(g *globals) error {
	req := api.UserSet{Name: c.Name, UID: c.UID, GID: c.GID, Groups: c.Group, LeaveGroups: c.NoGroup, Policies: c.Policy, RemovePolicies: c.NoPolicy}
	if c.Disable || c.Enable {
		req.Disabled = &c.Disable
	}
	if req.UID == nil && req.GID == nil && req.Disabled == nil && len(c.Group)+len(c.NoGroup)+len(c.Policy)+len(c.NoPolicy) == 0 {
		return fsapi.Errorf(fsapi.Invalid, "nothing to change: see 'strake help user set'")
	}
	return report(g, apiv1.SetUser, req, func(w io.Writer, u api.User) {
		inert.Fprintf(w, "changed user %s\n", u.Name)
		printGrants(w, "these no longer work:", u.Ended)
	})
}

type userRemoveCmd struct {
	Name string `arg:"" help:"Name of the user."`
	keepFlag
}

func (c *userRemoveCmd) Run(g *globals) error {
	return c.revoke(g, apiv1.DeleteUser, api.MadeWithReq{User: c.Name}, "deleted user %s with all access keys")
}
