package main

import (
	"cmp"
	"fmt"
	"io"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type personFlags struct {
	Quota        sizeFlag `help:"Maximum size of the private folder (default: no limit)." placeholder:"SIZE"`
	Admin        bool     `help:"May administer the server, and read all files."`
	KeepFolder   bool     `help:"If /home/NAME has files already, give them to this person."`
	PasswordFile string   `help:"File with the password (default: ask for it)." placeholder:"FILE"`
}

func (c *personFlags) createPerson(g *globals, name string) error {
	password, err := choosePassword(c.PasswordFile, "Password for "+name)
	if err != nil {
		return err
	}
	req := api.PersonAdd{Name: name, Password: password, QuotaBytes: int64(c.Quota), Admin: c.Admin, ReuseFolder: c.KeepFolder}
	return report(g, apiv1.AddPerson, req, func(w io.Writer, p api.Person) {
		fmt.Fprintf(w, "added %s, with the private folder %s\n", p.Name, p.HomeDir)
	})
}

// choosePassword reads a new password from a file, or asks for it twice.
func choosePassword(file, prompt string) (string, error) {
	password, err := readPassword(file, prompt+": ", "--password-file")
	if err != nil || file != "" {
		return password, err
	}
	again, err := readPassword("", "The same again: ", "--password-file")
	if err == nil && again != password {
		err = fsapi.Errorf(fsapi.Invalid, "the passwords differ; nothing was changed")
	}
	return password, err
}

type userPasswdCmd struct {
	Name         string `arg:"" optional:"" help:"Name of the user (default: you)."`
	PasswordFile string `help:"File with the new password (default: ask for it)." placeholder:"FILE"`
	OldFile      string `help:"File with the present password, which only an administrator can leave out (default: ask for it)." placeholder:"FILE"`
}

func (c *userPasswdCmd) Run(g *globals) error {
	me, err := client.Invoke(g.ctx, g.client(), apiv1.Me, api.Empty{})
	if err != nil {
		return err
	}
	name := cmp.Or(c.Name, me.User)
	if name == "" {
		return fsapi.Errorf(fsapi.Invalid, "say whose password: strake user passwd NAME")
	}
	req := api.PasswordChange{User: name}
	if !me.Admin && me.HasPassword || c.OldFile != "" {
		if req.Old, err = readExactPassword(c.OldFile, "Present password: ", "--old-file"); err != nil {
			return err
		}
	}
	if req.Password, err = choosePassword(c.PasswordFile, "New password for "+name); err != nil {
		return err
	}
	return change(g, apiv1.SetPassword, req, name, "changed the password of %s: browsers must sign in again, devices stay connected")
}

type userResetSecondFactorCmd struct {
	Name string `arg:"" help:"Name of the user."`
}

func (c *userResetSecondFactorCmd) Run(g *globals) error {
	return change(g, apiv1.ResetSecondFactor, api.Named{Name: c.Name}, c.Name, "removed the second factor of %s: the password alone signs in again")
}
