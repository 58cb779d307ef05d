package main

import (
	"io"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

type accessKeyCmd struct {
	Create  accessKeyCreateCmd  `cmd:"" help:"Create another access key for a user; its secret is shown once."`
	List    accessKeyListCmd    `cmd:"" help:"List access keys."`
	Remove  accessKeyRemoveCmd  `cmd:"" help:"Remove an access key."`
	Disable accessKeyDisableCmd `cmd:"" help:"Disable an access key."`
	Enable  accessKeyEnableCmd  `cmd:"" help:"Enable a disabled access key."`
}

type accessKeyCreateCmd struct {
	User       string   `arg:"" help:"User who owns the key."`
	ID         string   `name:"id" help:"Id of your choice (default: random)." placeholder:"ID"`
	SecretFile string   `help:"File with a secret of your choice, of 8 characters or more (default: random)." type:"existingfile" placeholder:"FILE"`
	Note       string   `help:"Note on what the key is for." placeholder:"TEXT"`
	ExpiresIn  spanFlag `help:"Expire after this time, as in 90d (default: never)." placeholder:"TIME"`
}

func (c *accessKeyCreateCmd) Run(g *globals) error {
	req := api.AccessKeyCreate{User: c.User, ID: c.ID, Note: c.Note, Expires: c.ExpiresIn.fromNow()}
	if c.SecretFile != "" {
		var err error
		if req.Secret, err = readPassword(c.SecretFile, "", ""); err != nil {
			return err
		}
	}
	return report(g, apiv1.CreateAccessKey, req, printSecret)
}

type accessKeyListCmd struct {
	User string `arg:"" optional:"" help:"List only the keys of this user."`
}

func (c *accessKeyListCmd) Run(g *globals) error {
	return report(g, apiv1.ListAccessKeys, api.AccessKeysReq{User: c.User}, func(w io.Writer, l api.AccessKeys) { printAccessKeys(w, l.Keys) })
}

func printAccessKeys(w io.Writer, keys []api.AccessKey) {
	var t [][]any
	for _, k := range keys {
		s := disabledText(k.Disabled)
		if s == "" && !k.Expires.IsZero() && k.Expires.Before(time.Now()) {
			s = "ended"
		}
		if s == "" && k.Policy != "" {
			s = "limited"
		}
		t = append(t, []any{k.ID, k.User, when(k.Created), when(k.Expires), k.Note, s})
	}
	rows(w, []any{"ACCESS KEY", "USER", "CREATED", "EXPIRES", "NOTE", ""}, t)
}

// accessKeyID is the key that a command is about.
type accessKeyID struct {
	ID string `arg:"" help:"Id of the access key, as strake access-key list shows it."`
}

type (
	accessKeyRemoveCmd struct {
		accessKeyID
		keepFlag
	}
	accessKeyDisableCmd struct{ accessKeyID }
	accessKeyEnableCmd  struct{ accessKeyID }
)

func (c *accessKeyRemoveCmd) Run(g *globals) error {
	return c.revoke(g, apiv1.DeleteAccessKey, api.MadeWithReq{Key: c.ID}, "deleted access key %s")
}

func (c *accessKeyDisableCmd) Run(g *globals) error {
	return c.set(g, true, "access key %s is disabled; strake access-key enable undoes this")
}

func (c *accessKeyEnableCmd) Run(g *globals) error {
	return c.set(g, false, "access key %s is enabled")
}

func (c *accessKeyID) set(g *globals, disabled bool, format string) error {
	req := api.AccessKeySet{ID: c.ID, Disabled: disabled}
	done, err := client.Invoke(g.ctx, g.client(), apiv1.SetAccessKey, req)
	if err != nil {
		return err
	}
	return g.out.value(req, func(w io.Writer) {
		inert.Fprintf(w, format+"\n", c.ID)
		printGrants(w, "these are disabled with it:", done.Ended)
	})
}
